# covey-watchdog: links only the C library, and statically, so that it never waits for a file.
add_executable(covey-watchdog "${CMAKE_CURRENT_LIST_DIR}/main.c" "${CMAKE_CURRENT_LIST_DIR}/kill.c"
  "${CMAKE_CURRENT_LIST_DIR}/stand_in.c" "${CMAKE_CURRENT_LIST_DIR}/supervisors.c")
target_link_libraries(covey-watchdog PRIVATE covey_flags)
if(NOT COVEY_SANITIZE)
  target_link_options(covey-watchdog PRIVATE -static-pie)
  set_target_properties(covey-watchdog PROPERTIES INSTALL_RPATH "") # a static PIE crashes if it has one
  if(NOT CMAKE_CROSSCOMPILING)
    include(CheckSourceRuns)
    block()
      set(CMAKE_REQUIRED_LINK_OPTIONS -static-pie)
      check_source_runs(C "int main(void) { return 0; }" COVEY_STATIC_PIE_RUNS)
      if(NOT COVEY_STATIC_PIE_RUNS)
        message(FATAL_ERROR "covey-watchdog is a static PIE, and those of ${CMAKE_C_COMPILER} do not run. "
          "The compiler may add an RPATH, as conda-forge's does through its file specs.")
      endif()
    endblock()
  endif()
endif()
set_target_properties(covey-watchdog PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-watchdog RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
add_dependencies(coveyd covey-watchdog)

covey_unit_test(watchdog/watchdog covey_core)
target_sources(test_watchdog_watchdog PRIVATE "${CMAKE_CURRENT_LIST_DIR}/supervisors.c")
target_compile_definitions(test_watchdog_watchdog PRIVATE WATCHDOG_BINARY="$<TARGET_FILE:covey-watchdog>")
add_dependencies(test_watchdog_watchdog covey-watchdog)
