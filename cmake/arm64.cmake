# Toolchain file for the arm64 cross build. scripts/package-arm64 fills CMAKE_SYSROOT and passes it.
set(CMAKE_SYSTEM_NAME Linux)
set(CMAKE_SYSTEM_PROCESSOR aarch64)
# Debian 12 and 13 have no GCC 16 for arm64.
set(CMAKE_C_COMPILER clang-22)
set(CMAKE_C_COMPILER_TARGET aarch64-linux-gnu)
# CMake would choose LLVM's tools, but the scripts of common/static are written for GNU's.
foreach(tool IN ITEMS ar nm objcopy objdump ranlib strip)
    string(TOUPPER ${tool} name)
    find_program(CMAKE_${name} aarch64-linux-gnu-${tool} REQUIRED)
endforeach()
find_program(CMAKE_LINKER aarch64-linux-gnu-ld REQUIRED)

set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
set(CMAKE_FIND_ROOT_PATH_MODE_LIBRARY ONLY)
set(CMAKE_FIND_ROOT_PATH_MODE_INCLUDE ONLY)

set(libraries ${CMAKE_SYSROOT}/usr/lib/aarch64-linux-gnu)
set(ENV{PKG_CONFIG_SYSROOT_DIR} ${CMAKE_SYSROOT})
set(ENV{PKG_CONFIG_LIBDIR} ${libraries}/pkgconfig:${CMAKE_SYSROOT}/usr/share/pkgconfig)
