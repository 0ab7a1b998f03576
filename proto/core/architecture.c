/* Names and numbers of machine architectures. The numbers are LXD's and are stored in databases, so they must never
 * change. */
#include "core.h"
#include "hint.h"
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

static const struct {
    int id;
    const char *name;    /* the canonical name */
    const char *aliases; /* other names that images use, each enclosed in spaces */
} architectures[] = {
    {1, "i686", " i386 i586 386 x86 generic_32 "},
    {2, "x86_64", " amd64 x64 generic_64 "},
    {3, "armv7l", " armhf armhfp armv7 armv7a_hardfp armv7a_vfpv3_hardfp armel arm "},
    {4, "aarch64", " arm64 arm64_generic "},
    {5, "ppc", " powerpc "},
    {6, "ppc64", " powerpc64 "},
    {7, "ppc64le", " ppc64el "},
    {8, "s390x", ""},
    {9, "mips", " mipsel "},
    {10, "mips64", " mips64el "},
    {11, "riscv32", ""},
    {12, "riscv64", ""},
    {13, "armv6l", ""},
    {14, "armv8l", ""},
    {15, "loongarch64", " loong64 "},
};
enum { ARCHITECTURES = countof(architectures) };

int architecture_id(const char *name)
{
    int64_t number = 0;
    char word[32];
    if (str_empty(name) || strlen(name) + 3 > sizeof(word) || strchr(name, ' ')) {
        return 0;
    }
    snprintf(word, sizeof(word), " %s ", name);
    bool is_number = parse_i64(name, 1, 99, &number) == 0;
    for (size_t i = 0; i < ARCHITECTURES; i++) {
        if (is_number ? architectures[i].id == number
                      : str_eq(architectures[i].name, name) || strstr(architectures[i].aliases, word)) {
            return architectures[i].id;
        }
    }
    return 0;
}

const char *architecture_name(int id)
{
    for (size_t i = 0; i < ARCHITECTURES; i++) {
        if (architectures[i].id == id) {
            return architectures[i].name;
        }
    }
    return "unknown";
}

int architecture_hint(struct error *err)
{
    struct buf names = {0};
    for (size_t i = 0; i < ARCHITECTURES; i++) {
        buf_printf(&names, "%s ", architectures[i].name);
    }
    error_hint_choices(err, names.data);
    buf_free(&names);
    return (int)err->code;
}
