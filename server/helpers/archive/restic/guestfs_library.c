/* See guestfs_library.h. */
#include "guestfs_library.h"

#include <dlfcn.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define FUNCTION(name) "guestfs_" #name, offsetof(struct guestfs_library, name)

int guestfs_library__load(struct guestfs_library *out, struct error *err)
{
    static const struct {
        const char *symbol;
        size_t offset;
    } functions[] = {{FUNCTION(create)},     {FUNCTION(set_error_handler)},
                     {FUNCTION(last_error)}, {FUNCTION(last_errno)},
                     {FUNCTION(config)},     {FUNCTION(add_drive_opts)},
                     {FUNCTION(launch)},     {FUNCTION(is_ready)},
                     {FUNCTION(inspect_os)}, {FUNCTION(list_filesystems)},
                     {FUNCTION(mount_ro)},   {FUNCTION(inspect_get_mountpoints)},
                     {FUNCTION(umount_all)}, {FUNCTION(realpath)},
                     {FUNCTION(ls)},         {FUNCTION(lstatnslist)},
                     {FUNCTION(readlink)},   {FUNCTION(free_statns_list)},
                     {FUNCTION(pread)}};
    static_assert(countof(functions) == sizeof *out / sizeof(void *), "each function has a row");
    void *library = dlopen("libguestfs.so.0", RTLD_NOW);
    if (library == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The files in a disk need libguestfs: install the package libguestfs0 on this member, or "
                         "restore the disk as a block volume");
    }
    for (size_t i = 0; i < countof(functions); i++) {
        void *function = dlsym(library, functions[i].symbol);
        if (function == NULL) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "This member's libguestfs lacks %s", functions[i].symbol);
        }
        memcpy((char *)out + functions[i].offset, &function, sizeof function);
    }
    return STATUS_OK;
}

void guestfs_library__free_list(char **list)
{
    for (char **at = list; at != NULL && *at != NULL; at++) {
        free(*at);
    }
    free(list);
}
