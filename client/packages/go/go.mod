// The name follows from the definition's go_package, covey/v1. Programs refer to the module with a replace directive.
module covey

go 1.19

require (
	github.com/golang/protobuf v1.5.4
	google.golang.org/genproto/googleapis/api v0.0.0-20240318140521-94a12d6c2237
	google.golang.org/genproto/googleapis/rpc v0.0.0-20240318140521-94a12d6c2237
	google.golang.org/grpc v1.64.0
	google.golang.org/protobuf v1.33.0
	gopkg.in/yaml.v3 v3.0.1
)
