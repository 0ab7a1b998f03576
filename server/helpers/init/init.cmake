# covey-init runs in images that may have no C library, so it is static in every build, and has no sanitizers.
# covey-address links only the C library, because every start of an application waits for it.
add_executable(covey-init "${CMAKE_CURRENT_LIST_DIR}/main.c" "${CMAKE_CURRENT_LIST_DIR}/prepare.c"
  "${CMAKE_CURRENT_LIST_DIR}/account.c" "${CMAKE_CURRENT_LIST_DIR}/streams.c" "${CMAKE_CURRENT_LIST_DIR}/fill.c")
add_executable(covey-address "${CMAKE_CURRENT_LIST_DIR}/address.c")
add_library(covey_init_flags INTERFACE)
target_compile_options(covey_init_flags INTERFACE -fno-sanitize=all)
target_link_options(covey_init_flags INTERFACE -fno-sanitize=all -static-pie)
target_link_libraries(covey-init PRIVATE covey_flags covey_init_flags)
target_link_libraries(covey-address PRIVATE covey_flags)
set_target_properties(covey-init PROPERTIES INSTALL_RPATH "") # a static PIE crashes if it has one
foreach(program covey-init covey-address)
  set_target_properties(${program} PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
  install(TARGETS ${program} RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
  add_dependencies(coveyd ${program})
endforeach()
