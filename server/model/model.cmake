# covey_model: the pure rules, for the daemon and the command line.
file(GLOB_RECURSE model_sources CONFIGURE_DEPENDS "${CMAKE_CURRENT_LIST_DIR}/*.c")
add_library(covey_model STATIC ${model_sources})
target_link_libraries(covey_model PUBLIC covey_flags covey_core covey_proto_gen PkgConfig::JANSSON covey_contract)

# Prints docs/guide/configuration.md for tests/lint. It is not installed.
add_executable(covey-key-reference "${PROJECT_SOURCE_DIR}/docs/tools/key_reference.c")
target_link_libraries(covey-key-reference PRIVATE covey_model)
set_target_properties(covey-key-reference PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/bin")
