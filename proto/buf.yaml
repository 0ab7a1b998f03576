# The rules of `tests/lint api` for the public API. The module has no dependencies, so buf contacts no registry.
version: v2
modules:
  - path: .
    excludes: [covey/internal, grpc]
lint:
  use:
    - STANDARD
    - COMMENTS # every service, method, message, field, enum and enum value has a description above it
  # Released names violate these rules, and cannot change.
  except:
    - SERVICE_SUFFIX
    - RPC_REQUEST_RESPONSE_UNIQUE
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
  ignore_only:
    ENUM_ZERO_VALUE_SUFFIX: [covey/v1/options.proto]
  ignore: [google]
  disallow_comment_ignores: true
breaking:
  use: [FILE]
  ignore_only:
    FIELD_NO_DELETE: [covey/v1/options.proto] # annotations are in no request or response
