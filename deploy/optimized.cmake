# The flags of optimized builds, which users run: Debian's hardening, and no trace of the directory of the build.
# CMakeLists.txt includes this before its first target, so that generated code gets the flags too.
include(CheckCCompilerFlag)
include(CheckCSourceCompiles)
include(CMakePushCheckState)

# The flags of `dpkg-buildflags` with hardening=+all on Debian 13. They are listed here, because they must also apply to
# Debian 12, to the portable archives, and to an installation from source.
add_compile_options(-fstack-protector-strong -Wformat -Werror=format-security -Wdate-time)
add_link_options(LINKER:-z,relro LINKER:-z,now)
foreach(flag -fstack-clash-protection -fcf-protection -mbranch-protection=standard)
  string(MAKE_C_IDENTIFIER "COVEY_HAS${flag}" supported)
  check_c_compiler_flag(${flag} ${supported})
  if(${supported})
    add_compile_options(${flag})
  endif()
endforeach()

# A level that the compiler or CFLAGS already set is kept. Sanitizers do not see the accesses of fortified calls.
cmake_push_check_state(RESET)
set(CMAKE_REQUIRED_FLAGS -O2)
check_c_source_compiles("int main(void) { return _FORTIFY_SOURCE; }" COVEY_IS_FORTIFIED)
cmake_pop_check_state()
if(NOT COVEY_IS_FORTIFIED AND NOT COVEY_SANITIZE)
  add_compile_definitions(_FORTIFY_SOURCE=2)
endif()

# Assertions and debug information name files relative to the source or build tree. ccache passes relative paths to the
# compiler, so these are mapped too. The last matching option counts.
file(RELATIVE_PATH relative_source "${CMAKE_BINARY_DIR}" "${PROJECT_SOURCE_DIR}")
string(REGEX REPLACE "/$" "" relative_source "${relative_source}")
file(REAL_PATH "${CMAKE_BINARY_DIR}" real_binary)
if(relative_source)
  add_compile_options("-ffile-prefix-map=${relative_source}/=")
endif()
add_compile_options("-ffile-prefix-map=${PROJECT_SOURCE_DIR}/=" "-ffile-prefix-map=${real_binary}=."
  "-ffile-prefix-map=${CMAKE_BINARY_DIR}=." "-ffile-prefix-map=${CMAKE_BINARY_DIR}/=")
