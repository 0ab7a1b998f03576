# covey_starlark: needs nothing else of the project.
file(GLOB starlark_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/*.c)
add_library(covey_starlark STATIC EXCLUDE_FROM_ALL ${starlark_sources})
target_link_libraries(covey_starlark PUBLIC covey_flags m)

file(GLOB starlark_tests CONFIGURE_DEPENDS "${PROJECT_SOURCE_DIR}/tests/unit/starlark/*_test.c")
foreach(test ${starlark_tests})
  get_filename_component(noun "${test}" NAME)
  string(REGEX REPLACE "_test\\.c$" "" noun "${noun}")
  covey_unit_test(starlark/${noun} covey_starlark PkgConfig::PCRE2)
  target_compile_definitions(test_starlark_${noun} PRIVATE COVEY_PROGRAMS="${PROJECT_SOURCE_DIR}/tests/unit/starlark/programs")
endforeach()
