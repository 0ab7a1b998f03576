# The API definition and the code that all programs share:
#   covey_proto_gen  C made from all .proto files, with the embedded descriptor set; headers as "covey/v1/profile.pb-c.h"
#   covey_core       proto/core: errors, logging, arenas, text, files, processes, certificates
#   covey_contract   proto/rpc/registry.c, codec*.c, refusal.c: descriptors, JSON and remedies, without gRPC
#   covey_rpc        the rest of proto/rpc: the gRPC runtime; links the others
file(GLOB_RECURSE COVEY_PROTO_FILES RELATIVE "${CMAKE_CURRENT_SOURCE_DIR}" CONFIGURE_DEPENDS
  covey/*.proto google/*.proto grpc/*.proto)
list(SORT COVEY_PROTO_FILES)
find_path(PROTOBUF_PROTO_DIR google/protobuf/descriptor.proto REQUIRED)
set(system_protos timestamp duration struct empty field_mask descriptor any wrappers)
list(TRANSFORM system_protos REPLACE "(.+)" "google/protobuf/\\1.proto")

set(gen "${CMAKE_CURRENT_BINARY_DIR}/gen")
set(gen_sources "${gen}/contract_blob.c" "${gen}/contract_table.c")
set(gen_headers)
foreach(file ${COVEY_PROTO_FILES} ${system_protos})
  string(REGEX REPLACE "\\.proto$" ".pb-c" base "${file}")
  list(APPEND gen_sources "${gen}/${base}.c")
  list(APPEND gen_headers "${gen}/${base}.h")
endforeach()
set(own_protos ${COVEY_PROTO_FILES})
list(FILTER own_protos INCLUDE REGEX "^covey/")
list(TRANSFORM own_protos REPLACE "(.+)\\.proto$" "${gen}/\\1.rpc.h" OUTPUT_VARIABLE handler_headers)
list(TRANSFORM own_protos REPLACE "(.+)\\.proto$" "${gen}/\\1.call.h" OUTPUT_VARIABLE call_headers)
list(APPEND gen_headers ${handler_headers} ${call_headers})
list(TRANSFORM system_protos PREPEND "--system=" OUTPUT_VARIABLE system_args)
set(proto_paths ${COVEY_PROTO_FILES})
list(TRANSFORM proto_paths PREPEND "${CMAKE_CURRENT_SOURCE_DIR}/")
add_custom_command(
  OUTPUT ${gen_sources} ${gen_headers} "${gen}/contract.desc"
  COMMAND Python3::Interpreter "${CMAKE_CURRENT_SOURCE_DIR}/tools/generate.py" --protoc "${PROTOC}" --plugin "${PROTOC_GEN_C}"
    --root "${CMAKE_CURRENT_SOURCE_DIR}" --include "${PROTOBUF_PROTO_DIR}" --out "${gen}" ${system_args} ${COVEY_PROTO_FILES}
  COMMAND Python3::Interpreter "${CMAKE_CURRENT_SOURCE_DIR}/tools/handler_types.py" "${gen}" ${own_protos}
  DEPENDS ${proto_paths} "${CMAKE_CURRENT_SOURCE_DIR}/tools/generate.py" "${CMAKE_CURRENT_SOURCE_DIR}/tools/handler_types.py"
  COMMENT "Generating C from the API definition"
  VERBATIM)
add_library(covey_proto_gen STATIC ${gen_sources} ${gen_headers})
target_compile_options(covey_proto_gen PRIVATE -Wall -Wno-unused-function -Wno-unused-variable)
target_include_directories(covey_proto_gen SYSTEM PUBLIC "${gen}")
target_link_libraries(covey_proto_gen PUBLIC PkgConfig::PROTOBUF_C)

file(GLOB core_sources CONFIGURE_DEPENDS core/*.c)
if(core_sources)
  add_library(covey_core STATIC ${core_sources})
  target_link_libraries(covey_core PUBLIC covey_flags PkgConfig::PROTOBUF_C PkgConfig::OPENSSL)
endif()

file(GLOB rpc_sources CONFIGURE_DEPENDS rpc/*.c)
set(contract_sources ${rpc_sources})
list(FILTER contract_sources INCLUDE REGEX "/rpc/(registry|codec|refusal)[^/]*\\.c$")
list(FILTER rpc_sources EXCLUDE REGEX "/rpc/(registry|codec|refusal)[^/]*\\.c$")
add_library(covey_contract STATIC ${contract_sources})
target_link_libraries(covey_contract PUBLIC covey_core covey_proto_gen PkgConfig::JANSSON m)
if(rpc_sources)
  add_library(covey_rpc STATIC ${rpc_sources})
  pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib) # gRPC needs it too
  target_link_libraries(covey_rpc PUBLIC covey_contract PkgConfig::GRPC PkgConfig::ZLIB)
  include(rpc/grpc.cmake)
endif()

# Tests of the basics, the registry and the codec need no gRPC; every other tests/unit/proto/*_test.c links the whole runtime.
set(contract_tests error memory text time file process thread cert registry codec codec_read codec_wire codec_enums)
file(GLOB proto_tests CONFIGURE_DEPENDS "${PROJECT_SOURCE_DIR}/tests/unit/proto/*_test.c")
foreach(test ${proto_tests})
  get_filename_component(noun "${test}" NAME)
  string(REGEX REPLACE "_test\\.c$" "" noun "${noun}")
  if(noun IN_LIST contract_tests)
    covey_unit_test(proto/${noun} covey_contract)
  else()
    covey_unit_test(proto/${noun} covey_rpc)
  endif()
endforeach()

# Tests of the gRPC runtime.
include(rpc/tests.cmake OPTIONAL)
