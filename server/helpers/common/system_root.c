/* See system_root.h. */
#include "system_root.h"

#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

int helper__make_parent(const char *target, struct error *err)
{
    const char *slash = strrchr(target, '/');
    if (slash == NULL) {
        return STATUS_OK;
    }
    char *parent = xasprintf("%.*s", (int)(slash - target), target);
    const int status = dir_make(parent, 0755, err);
    free(parent);
    return status;
}

int helper__bind_read_only(const char *source, const char *target, struct error *err)
{
    struct stat st;
    struct statvfs fs;
    const char *inside = target + 1;
    if (stat(source, &st) < 0 || statvfs(source, &fs) < 0) {
        return error_errno(err, errno, "Failed to find %s", source);
    }
    if (helper__make_parent(inside, err) != STATUS_OK) {
        return (int)err->code;
    }
    const unsigned long flags = MS_RDONLY | MS_NOSUID | MS_NODEV | ((fs.f_flag & ST_NOEXEC) != 0 ? MS_NOEXEC : 0);
    if ((S_ISDIR(st.st_mode) ? mkdir(inside, 0755) : mknod(inside, S_IFREG | 0644, 0)) < 0 ||
        mount(source, inside, NULL, MS_BIND | MS_REC, NULL) < 0 ||
        mount(NULL, inside, NULL, MS_BIND | MS_REMOUNT | flags, NULL) < 0) {
        return error_errno(err, errno, "Failed to mount %s in the new root directory", source);
    }
    return STATUS_OK;
}

int helper__add_system(struct error *err)
{
    static const char *const paths[] = {"/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/alternatives",
                                        "/sys"};
    for (size_t i = 0; i < countof(paths); i++) {
        if (access(paths[i], F_OK) == 0 && helper__bind_read_only(paths[i], paths[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (mkdir("proc", 0755) < 0 || mount("proc", "proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL) < 0) {
        return error_errno(err, errno, "Failed to mount /proc in the new root directory");
    }
    return STATUS_OK;
}
