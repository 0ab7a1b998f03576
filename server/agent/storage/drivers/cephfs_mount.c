/* The settings of a cephfs pool, and the two clients that mount it; see cephfs.h. Any thread. */
#include "cephfs.h"

#include "disks.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/tools.h"
#include "server/model/storage/storage_keys.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { MOUNT_MS = 80 * 1000 };

/* ---- settings ---- */

bool cephfs__unpack(struct share *fs, json_t *saved)
{
    const char **fields[] = {&fs->ceph.cluster, &fs->ceph.user, &fs->ceph.name, &fs->path, &fs->member};
    const char *values[countof(fields)] = {0};
    int fscache = 0;
    const bool valid =
        json_unpack(saved, "{s:s,s:s,s:s,s:s,s:s,s:b}", "cluster", &values[0], "user", &values[1], "name", &values[2],
                    "path", &values[3], "member", &values[4], "fscache", &fscache) == 0;
    for (size_t i = 0; i < countof(fields) && valid; i++) {
        *fields[i] = arena_strdup(&fs->arena, values[i]);
    }
    fs->ceph.fscache = fscache != 0;
    return valid;
}

json_t *cephfs__pack(const struct share *fs)
{
    return json_pack("{s:s,s:s,s:s,s:s,s:s,s:b}", "cluster", fs->ceph.cluster, "user", fs->ceph.user, "name",
                     fs->ceph.name, "path", fs->path, "member", fs->member, "fscache", fs->ceph.fscache);
}

/* Returns "FILE-SYSTEM/PATH", or NULL with an error. */
static const char *find_source(const PoolSpec *spec, struct error *err)
{
    const char *source = pools__key(spec, "source"), *path = pools__key(spec, "cephfs.path");
    if (source == NULL && path == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "A cephfs pool needs \"cephfs.path\" or \"source\": a file system's name, optionally with a path");
        return NULL;
    }
    if (source != NULL && path != NULL && !str_eq(source, path)) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "\"source\" and \"cephfs.path\" must be the same, not \"%.200s\" and \"%.200s\"", source, path);
        return NULL;
    }
    if (source != NULL && pool_key_check("cephfs", "cephfs.path", source, err) != STATUS_OK) {
        return NULL;
    }
    return source != NULL ? source : path;
}

int cephfs__configure(struct share *fs, const PoolSpec *spec, struct error *err)
{
    const char *source = find_source(spec, err);
    if (source == NULL) {
        return (int)err->code;
    }
    const size_t name_length = strcspn(source, "/");
    fs->ceph.cluster = pools__value(spec, "cephfs.cluster_name");
    fs->ceph.user = pools__value(spec, "cephfs.user.name");
    fs->ceph.fscache = pools__flag(spec, "cephfs.fscache");
    fs->ceph.name = arena_strndup(&fs->arena, source, name_length);
    fs->path = source[name_length] != '\0' ? source + name_length : "/";
    return STATUS_OK;
}

/* ---- mounting ---- */

static bool has_kernel_client(bool load)
{
    return access("/sys/module/ceph", F_OK) == 0 || (kernel_modules_need("ceph", load, ERROR_IGNORED) == STATUS_OK &&
                                                     (!load || access("/sys/module/ceph", F_OK) == 0));
}

int cephfs__usable(char **version, struct error *err)
{
    struct buf text = {0};
    if (!host__has_tool("ceph") || !host__has_tool("mount.ceph")) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"cephfs\" is not available on this host: the package ceph-common is missing");
    }
    if (!host__has_tool("ceph-fuse") && !has_kernel_client(false)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"cephfs\" is not available on this host: it needs the kernel module ceph, or "
                         "the package ceph-fuse");
    }
    if (version == NULL) {
        return STATUS_OK;
    }
    if (RUN(&text, err, "ceph-conf", "--version") != STATUS_OK) {
        buf_free(&text);
        return error_prefix(err, "Storage driver \"cephfs\" is not available on this host");
    }
    const char *number = text.data != NULL ? strstr(text.data, "version ") : NULL;
    number = number != NULL ? number + strlen("version ") : "";
    *version = xasprintf("%.*s", (int)strcspn(number, " \n"), number);
    buf_free(&text);
    return STATUS_OK;
}

/* Both clients reconnect after Ceph has evicted them, and discard what they had not written by then. */
static int mount_with_kernel(struct share *fs, const char *path, struct error *err)
{
    const char *options =
        arena_printf(&fs->arena, "name=%s,fs=%s,conf=/etc/ceph/%s.conf,recover_session=clean,mount_timeout=60%s",
                     fs->ceph.user, fs->ceph.name, fs->ceph.cluster, fs->ceph.fscache ? ",fsc" : "");
    const char *const argv[] = {"mount.ceph", arena_printf(&fs->arena, ":%s", path), fs->mount, "-n", "-o", options,
                                NULL};
    return share__run_client(argv, MOUNT_MS, err);
}

/* Only the kernel knows the capabilities of a container's root, so it checks the permissions. FUSE does not pass on
 * syncfs(), so ceph-fuse must not keep data in its cache. */
static int mount_with_fuse(struct share *fs, const char *path, struct error *err)
{
    const char *const argv[] = {"ceph-fuse",
                                "--cluster",
                                fs->ceph.cluster,
                                "--id",
                                fs->ceph.user,
                                arena_printf(&fs->arena, "--client_fs=%s", fs->ceph.name),
                                arena_printf(&fs->arena, "--client_mountpoint=%s", path),
                                "--client_mount_timeout=60",
                                "--client_reconnect_stale=true",
                                "--client_permissions=false",
                                "--fuse_default_permissions=true",
                                "--client_oc=false",
                                "--err_to_stderr=false",
                                "--pid_file",
                                "", /* ceph.conf may name one for all clients of this user */
                                "-o",
                                "suid,dev",
                                fs->mount,
                                NULL};
    return share__run_client(argv, MOUNT_MS, err);
}

static int mount_path(struct share *fs, const char *path, struct error *err)
{
    if (share__clear_mount_point(fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    int (*const mount_once)(struct share *, const char *, struct error *) =
        has_kernel_client(true) ? mount_with_kernel : mount_with_fuse;
    struct error why = ERROR_INIT;
    if (mount_once(fs, path, &why) != STATUS_OK &&
        (!cephfs__may_mount_again(fs, &why) || mount_once(fs, path, &why) != STATUS_OK)) {
        /* No caller may take this for a missing volume, or repeat it without end. */
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to mount CephFS \"%s%s\": %.700s", fs->ceph.name,
                         path[1] != '\0' ? path : "", why.text);
    }
    return STATUS_OK;
}

int cephfs__create_path(struct share *fs, struct error *err)
{
    if (mount_path(fs, "/", err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *path = arena_printf(&fs->arena, "%s%s", fs->mount, fs->path);
    if (dir_make(path, 0755, err) != STATUS_OK || file_sync_parent(path, err) != STATUS_OK) {
        (void)share__detach(fs, fs->mount, ERROR_IGNORED); /* the next mount tries again */
        return (int)err->code;
    }
    return share__detach(fs, fs->mount, err);
}

/* ---- checking ---- */

/* No client answers this attribute from its cache. A plain directory lacks it. */
static bool ask_server(const char *mount)
{
    char bytes[32];
    return getxattr(mount, "ceph.dir.rbytes", bytes, sizeof bytes) > 0;
}

int cephfs__check(struct share *fs, bool may_mount, struct share_space *space, struct error *err)
{
    if (ask_server(fs->mount)) {
        return STATUS_OK;
    }
    if (!may_mount) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "CephFS is not mounted");
    }
    if (share__is_mounted(fs->mount)) {
        log_warn("cephfs.mount",
                 "path=%s text=\"the mount has failed; running instances get the new one at their next start\"",
                 fs->mount);
    }
    return mount_path(fs, fs->path, err);
}

int cephfs__report_silence(const struct share *fs, int64_t waited_ms, struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION, "CephFS \"%s\" has not answered for %lld s; see \"ceph status\"",
                     fs->ceph.name, (long long)(waited_ms / 1000));
}
