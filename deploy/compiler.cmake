# Checks the compiler's version, and makes the programs independent of where GCC and CMake come from.
if(CMAKE_C_COMPILER_ID STREQUAL Clang) # for the fuzz targets
  set(oldest_compiler 22)
elseif(CMAKE_CROSSCOMPILING) # cross compilers are packaged later than native ones
  set(oldest_compiler 15)
else()
  set(oldest_compiler 16)
endif()
if(NOT CMAKE_C_COMPILER_ID MATCHES "^(GNU|Clang)$" OR CMAKE_C_COMPILER_VERSION VERSION_LESS oldest_compiler)
  message(FATAL_ERROR "covey needs GCC 16 or later, but ${CMAKE_C_COMPILER} is ${CMAKE_C_COMPILER_ID} "
    "${CMAKE_C_COMPILER_VERSION}. Name another compiler in CC, and delete ${CMAKE_BINARY_DIR}.")
endif()

# The cross compiler may be GCC 15, which lacks <stdcountof.h>.
if(CMAKE_C_COMPILER_ID STREQUAL GNU AND CMAKE_C_COMPILER_VERSION VERSION_LESS 16)
  file(CONFIGURE OUTPUT countof/stdcountof.h CONTENT "#define countof(array) (sizeof(array) / sizeof *(array))\n")
  include_directories(SYSTEM "${CMAKE_CURRENT_BINARY_DIR}/countof")
endif()

# Since version 15, GCC lets `= {0}` zero only the first member of a union.
# covey's code expects all bytes to be zero.
add_compile_options($<$<C_COMPILER_ID:GNU>:-fzero-init-padding-bits=all>)

# Debian's GCC has these as defaults, but other builds of it do not. Without them, the programs would depend on
# libraries that the packages do not name, and debuggers would not find the packaged symbols.
add_link_options(LINKER:--as-needed LINKER:--build-id)

# CMake also searches its own prefix for libraries. One from there would put that directory into the programs' RPATH,
# and they would load the other libraries of that CMake instead of the host's.
cmake_path(SET cmake_prefix NORMALIZE "${CMAKE_ROOT}/../..")
if(NOT cmake_prefix MATCHES "^/(usr/(local/)?)?$")
  list(APPEND CMAKE_SYSTEM_IGNORE_PATH "${cmake_prefix}lib")
endif()
