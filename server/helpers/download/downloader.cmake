# covey-download: a program of its own, so that containers start without loading what HTTPS needs.
include("${CMAKE_CURRENT_LIST_DIR}/library.cmake")
add_executable(covey-download "${CMAKE_CURRENT_LIST_DIR}/main.c")
target_link_libraries(covey-download PRIVATE covey_downloader)
set_target_properties(covey-download PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-download RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
add_dependencies(coveyd covey-download)

foreach(test streams form cipher requests)
  covey_unit_test(downloader/${test} covey_downloader)
endforeach()
