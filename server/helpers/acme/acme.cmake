# covey-acme-http: answers HTTP-01 challenges.
add_executable(covey-acme-http "${CMAKE_CURRENT_LIST_DIR}/main.c")
target_link_libraries(covey-acme-http PRIVATE covey_flags covey_model PkgConfig::MICROHTTPD)
set_target_properties(covey-acme-http PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-acme-http RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
add_dependencies(coveyd covey-acme-http)
