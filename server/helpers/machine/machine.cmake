# covey-machine: the supervisor of a virtual machine. The daemon links the client of its socket, and finds its cgroups.
file(GLOB machine_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/*.c)
add_executable(covey-machine ${machine_sources})
target_link_libraries(covey-machine PRIVATE covey_helper PkgConfig::UV)
target_link_options(covey-machine BEFORE PRIVATE -Wl,--as-needed)
set_target_properties(covey-machine PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-machine RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
add_dependencies(coveyd covey-machine)

target_sources(covey_host PRIVATE "${CMAKE_CURRENT_LIST_DIR}/control.c" "${CMAKE_CURRENT_LIST_DIR}/cgroups.c")

covey_unit_test(helpers/spare_space covey_helper)
target_sources(test_helpers_spare_space PRIVATE "${CMAKE_CURRENT_LIST_DIR}/spare_space.c")
target_link_options(test_helpers_spare_space PRIVATE "LINKER:--wrap=access,--wrap=open,--wrap=open64,--wrap=ioctl")
