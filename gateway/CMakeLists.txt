# covey_gateway: the gateway as a library (main.c and the tests start it); covey-gateway: the process.
file(GLOB gateway_sources CONFIGURE_DEPENDS *.c)
list(FILTER gateway_sources EXCLUDE REGEX "/main\\.c$")
include(ui/ui.cmake)
add_library(covey_gateway STATIC ${gateway_sources} "${ui_source}")
target_link_libraries(covey_gateway PUBLIC covey_rpc PkgConfig::MICROHTTPD PkgConfig::GNUTLS ${WSLAY_LIBRARY})

add_executable(covey-gateway main.c)
target_link_libraries(covey-gateway PRIVATE covey_gateway)
# A daemon that runs from the build tree finds it there (proto/core/program.h).
set_target_properties(covey-gateway PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-gateway RUNTIME DESTINATION "${CMAKE_INSTALL_BINDIR}")

# Every tests/unit/gateway/*_test.c runs the gateway against a fake daemon.
file(GLOB gateway_tests CONFIGURE_DEPENDS "${PROJECT_SOURCE_DIR}/tests/unit/gateway/*_test.c")
foreach(test ${gateway_tests})
  get_filename_component(noun "${test}" NAME)
  string(REGEX REPLACE "_test\\.c$" "" noun "${noun}")
  covey_unit_test(gateway/${noun} covey_gateway)
endforeach()
if(TARGET test_gateway_process)
  target_compile_definitions(test_gateway_process PRIVATE GATEWAY_BINARY="$<TARGET_FILE:covey-gateway>")
  add_dependencies(test_gateway_process covey-gateway)
endif()
