# covey-dns: answers the DNS queries of a network's instances.
add_executable(covey-dns "${CMAKE_CURRENT_LIST_DIR}/main.c" "${CMAKE_CURRENT_LIST_DIR}/answer.c"
  "${CMAKE_CURRENT_LIST_DIR}/askers.c" "${CMAKE_CURRENT_LIST_DIR}/nics.c")
target_link_libraries(covey-dns PRIVATE covey_flags covey_core PkgConfig::LDNS)
set_target_properties(covey-dns PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-dns RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
add_dependencies(coveyd covey-dns)
