# Checks the compiler's version, and sets the options that every build needs for correct programs.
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

# Since version 15, GCC lets `= {0}` zero only the first member of a union. covey also passes such objects to the
# kernel, and uses whole structs, with their padding, as keys of hash tables.
add_compile_options($<$<C_COMPILER_ID:GNU>:-fzero-init-padding-bits=all>)

# Debian's GCC has these as defaults, but other builds of it do not. Without them, the programs would depend on
# libraries that the packages do not name, and debuggers would not find the packaged symbols.
add_link_options(LINKER:--as-needed LINKER:--build-id)
