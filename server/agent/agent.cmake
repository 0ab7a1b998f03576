# covey_host: the agent and the libraries that it uses; linked into coveyd.
file(GLOB_RECURSE host_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/*.c
  ${PROJECT_SOURCE_DIR}/server/lib/migration/*.c ${PROJECT_SOURCE_DIR}/server/lib/ovsdb/*.c)
add_library(covey_host STATIC ${host_sources} ${PROJECT_SOURCE_DIR}/server/helpers/common/own_groups.c
  ${PROJECT_SOURCE_DIR}/server/helpers/common/socket_states.c ${PROJECT_SOURCE_DIR}/server/helpers/common/file_locks.c)
target_link_libraries(covey_host PUBLIC covey_model covey_rpc covey_core PkgConfig::JANSSON PkgConfig::BTRFSUTIL PkgConfig::SSL
  PkgConfig::MNL ${WSLAY_LIBRARY})

file(GLOB host_tests CONFIGURE_DEPENDS "${PROJECT_SOURCE_DIR}/tests/unit/agent/*_test.c")
foreach(test ${host_tests})
  get_filename_component(noun "${test}" NAME)
  string(REGEX REPLACE "_test\\.c$" "" noun "${noun}")
  covey_unit_test(agent/${noun} covey_host covey_templates PkgConfig::ARCHIVE)
  add_dependencies(test_agent_${noun} covey-instance covey-archive)
  target_compile_definitions(test_agent_${noun} PRIVATE COVEY_SOURCE="${PROJECT_SOURCE_DIR}")
  set_tests_properties(agent/${noun} PROPERTIES ENVIRONMENT "COVEY_LIBEXEC=${PROJECT_BINARY_DIR}/libexec/covey")
endforeach()
# Lets the attaching of a command fail.
add_library(attach_faults MODULE EXCLUDE_FROM_ALL "${PROJECT_SOURCE_DIR}/tests/unit/agent/attach_faults.c")
add_dependencies(test_agent_exec attach_faults)
target_compile_definitions(test_agent_exec PRIVATE COVEY_ATTACH_FAULTS="$<TARGET_FILE:attach_faults>")
target_link_options(test_agent_volume PRIVATE "LINKER:--wrap=tool__run_for")
