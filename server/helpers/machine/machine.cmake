# covey-machine: the supervisor of a virtual machine. The daemon links the client of its socket, and finds its cgroups.
file(GLOB machine_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/*.c)
file(GLOB rbd_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_LIST_DIR}/rbd_*.c)
set(raw_image_source "${CMAKE_CURRENT_LIST_DIR}/raw_image.c")
list(REMOVE_ITEM machine_sources ${rbd_sources} ${raw_image_source})
add_executable(covey-machine ${machine_sources})
target_link_libraries(covey-machine PRIVATE covey_helper PkgConfig::UV)
target_link_options(covey-machine BEFORE PRIVATE -Wl,--as-needed)
set_target_properties(covey-machine PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
install(TARGETS covey-machine RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
add_dependencies(coveyd covey-machine)

target_sources(covey_host PRIVATE "${CMAKE_CURRENT_LIST_DIR}/control.c" "${CMAKE_CURRENT_LIST_DIR}/cgroups.c"
  ${raw_image_source})

# covey-rbd: only hosts with a Ceph pool run it, so only those need its libraries.
find_path(RBD_INCLUDE_DIR rbd/librbd.h)
find_library(RBD_LIBRARY rbd)
find_library(RADOS_LIBRARY rados)
if(RBD_INCLUDE_DIR AND RBD_LIBRARY AND RADOS_LIBRARY)
  add_executable(covey-rbd ${rbd_sources} ${raw_image_source})
  target_link_libraries(covey-rbd PRIVATE covey_helper PkgConfig::FUSE ${RBD_LIBRARY} ${RADOS_LIBRARY})
  target_link_options(covey-rbd BEFORE PRIVATE -Wl,--as-needed)
  set_target_properties(covey-rbd PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/libexec/covey")
  install(TARGETS covey-rbd RUNTIME DESTINATION ${CMAKE_INSTALL_LIBEXECDIR}/covey)
  add_dependencies(coveyd covey-rbd)
else()
  message(WARNING "Without librbd-dev, this build cannot use raw RBD images for disks on Ceph")
endif()

covey_unit_test(helpers/spare_space covey_helper)
target_sources(test_helpers_spare_space PRIVATE "${CMAKE_CURRENT_LIST_DIR}/spare_space.c")
target_link_options(test_helpers_spare_space PRIVATE "LINKER:--wrap=access,--wrap=open,--wrap=open64,--wrap=ioctl")
