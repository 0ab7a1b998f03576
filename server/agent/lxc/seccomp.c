/* See seccomp.h. The policy uses version 2 of liblxc's format. server/helpers/instance/syscalls handles intercepted
 * calls. */
#include "seccomp.h"

#include "server/agent/system/host_context.h"
#include "server/model/keys/key_table.h"
#include <dirent.h>
#include <errno.h>
#include <linux/btrfs.h>
#include <linux/seccomp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SOCKETS_BYTES_MAX = 64 << 20 };

/* The default policy denies calls that no container needs, and calls that would let it escape from its root directory.
 */
static const char default_denied[] = "reject_force_umount\n[all]\nkexec_load errno 38\nkexec_file_load errno 38\n"
                                     "open_by_handle_at errno 38\ninit_module errno 38\nfinit_module errno 38\n"
                                     "delete_module errno 38\n";

/* Returns a key's value under its current or its former name. */
static const char *get_with_alias(const InstanceSpec *spec, const char *now, const char *former)
{
    const char *value = config__get(spec, now);
    return value ? value : config__get(spec, former);
}

static bool is_on(const char *value)
{
    bool on = false;
    return value && parse_bool(value, &on) == 0 && on;
}

bool seccomp__denies_compat(const InstanceSpec *spec)
{
    return is_on(get_with_alias(spec, "security.syscalls.deny_compat", "security.syscalls.blacklist_compat"));
}

/* ---- intercepted calls ---- */

/* The calls that each key intercepts. For mknod, these are character devices other than 0:0, which anyone may create.
 * For setxattr, they are attributes with a value of one byte. The handling process checks further. */
static const struct {
    const char *key, *calls;
} interceptions[] = {
    {"security.syscalls.intercept.mknod", "mknod notify [1,8192,SCMP_CMP_MASKED_EQ,61440][2,0,SCMP_CMP_NE]\n"
                                          "mknodat notify [2,8192,SCMP_CMP_MASKED_EQ,61440][3,0,SCMP_CMP_NE]\n"},
    {"security.syscalls.intercept.setxattr", "setxattr notify [3,1,SCMP_CMP_EQ]\n"},
    /* Only new mounts. fsopen fails, so programs fall back to mount(). */
    {"security.syscalls.intercept.mount", "mount notify [3,0,SCMP_CMP_MASKED_EQ,1978400]\nfsopen errno 38\n"},
    {"security.syscalls.intercept.bpf", "bpf notify [0,5,SCMP_CMP_EQ]\n"   /* BPF_PROG_LOAD */
                                        "bpf notify [0,8,SCMP_CMP_EQ]\n"   /* BPF_PROG_ATTACH */
                                        "bpf notify [0,9,SCMP_CMP_EQ]\n"}, /* BPF_PROG_DETACH */
    {"security.syscalls.intercept.sysinfo", "sysinfo notify\n"},
    {"security.syscalls.intercept.sched_setscheduler", "sched_setscheduler notify\n"},
};

/* Privileged containers make these calls themselves. If the daemon runs in a container, its own host handles them. */
static bool may_intercept(const struct host *host, const InstanceSpec *spec)
{
    return !config__get(spec, "raw.seccomp") && !config__bool(spec, "security.privileged") &&
           !host->kernel.user_namespace;
}

/* Returns the policy lines for all intercepted calls, or "". The caller frees them. */
static char *list_intercepted(const struct host *host, const InstanceSpec *spec)
{
    struct buf lines = {0};
    for (size_t i = 0; may_intercept(host, spec) && i < countof(interceptions); i++)
        if (config__bool(spec, interceptions[i].key))
            buf_puts(&lines, interceptions[i].calls);
    return buf_take(&lines);
}

static bool intercepts(const struct host *host, const InstanceSpec *spec)
{
    char *lines = list_intercepted(host, spec);
    bool any = *lines;
    free(lines);
    return any;
}

char *seccomp__socket(const struct host *host, const InstanceSpec *spec)
{
    char name[17];
    random_hex(name, 8);
    return intercepts(host, spec) ? xasprintf("%s/" SYSCALLS_FOLDER "/%s", host->state_dir, name) : NULL;
}

json_t *seccomp__rules(const InstanceSpec *spec)
{
    const bool mounts = config__bool(spec, "security.syscalls.intercept.mount");
    const char *types = mounts ? config__get(spec, "security.syscalls.intercept.mount.allowed") : NULL,
               *programs = mounts ? config__get(spec, "security.syscalls.intercept.mount.fuse") : NULL;
    return json_pack("{s:s, s:s, s:b, s:b}", "mounts", types ? types : "", "fuse", programs ? programs : "", "shift",
                     config__bool(spec, "security.syscalls.intercept.mount.shift"), "bpf",
                     config__bool(spec, "security.syscalls.intercept.bpf.devices"));
}

/* A file system type is mounted either by the kernel or by a FUSE program, not by both. */
static int check_types(const InstanceSpec *spec, struct error *err)
{
    const char *types = config__get(spec, "security.syscalls.intercept.mount.allowed"),
               *programs = config__get(spec, "security.syscalls.intercept.mount.fuse");
    char type[64], mounted[64];
    for (const char *at = types && programs ? types : ""; config__next_item(&at, type, sizeof(type));)
        for (const char *with = programs; config__next_item(&with, mounted, sizeof(mounted));) {
            mounted[strcspn(mounted, "=")] = 0;
            if (str_eq(type, mounted))
                return error_set(err, STATUS_INVALID_ARGUMENT,
                                 "Filesystem %s cannot appear in security.syscalls.intercept.mount.allowed and "
                                 "security.syscalls.intercept.mount.fuse",
                                 type);
        }
    return STATUS_OK;
}

/* ---- subvolumes ----
 * A new btrfs subvolume would escape the limit of its disk, and so the project's quota. */

static bool is_under_quota(const InstanceSpec *spec, const char *driver)
{
    bool found = spec->quota > 0 && (driver == NULL || (spec->pool != NULL && str_eq(spec->pool->driver, driver)));
    for (size_t i = 0; i < spec->n_volumes && !found; i++) {
        const VolumeSpec *volume = spec->volumes[i]->volume;
        found = volume != NULL && volume->quota > 0 && (driver == NULL || str_eq(volume->pool->driver, driver));
    }
    return found;
}

/* ENOTTY is the answer of other file systems, after which programs create a directory. The kernel ignores the upper
 * half of the request's number. This also applies without a btrfs disk, because one can be attached later. */
static void deny_subvolumes(struct buf *lines)
{
    static const unsigned requests[] = {BTRFS_IOC_SUBVOL_CREATE, BTRFS_IOC_SUBVOL_CREATE_V2, BTRFS_IOC_SNAP_CREATE,
                                        BTRFS_IOC_SNAP_CREATE_V2};
    for (size_t i = 0; i < countof(requests); i++) {
        buf_printf(lines, "ioctl errno %d [1,%u,SCMP_CMP_MASKED_EQ,%u]\n", ENOTTY, requests[i], UINT32_MAX);
    }
}

/* Another rule for ioctl could replace those. */
static int check_own_rules(const InstanceSpec *spec, struct error *err)
{
    const char *deny = get_with_alias(spec, "security.syscalls.deny", "security.syscalls.blacklist");
    const bool has_rules = get_with_alias(spec, "security.syscalls.allow", "security.syscalls.whitelist") != NULL ||
                           (deny != NULL && strstr(deny, "ioctl") != NULL);
    return has_rules && is_under_quota(spec, "btrfs")
               ? error_set(
                     err, STATUS_FAILED_PRECONDITION,
                     "The project's disk quota on btrfs rules out security.syscalls.allow, and rules for ioctl in "
                     "security.syscalls.deny")
               : STATUS_OK;
}

int seccomp__validate(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    unsigned action = SECCOMP_RET_USER_NOTIF;
    if (check_types(spec, err) != STATUS_OK || check_own_rules(spec, err) != STATUS_OK)
        return err->code;
    return !intercepts(host, spec) || syscall(SYS_seccomp, SECCOMP_GET_ACTION_AVAIL, 0, &action) == 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "This host's kernel cannot intercept system calls (security.syscalls.intercept.*)");
}

void seccomp__clean(const struct host *host)
{
    char *folder = xasprintf("%s/" SYSCALLS_FOLDER, host->state_dir);
    struct buf sockets = {0};
    DIR *dir = opendir(folder);
    if (dir && file_read("/proc/net/unix", SOCKETS_BYTES_MAX, &sockets, ERROR_IGNORED) == STATUS_OK && sockets.data)
        for (struct dirent *entry; (entry = readdir(dir));)
            if (entry->d_name[0] != '.' && !strstr(sockets.data, entry->d_name))
                unlinkat(dirfd(dir), entry->d_name, 0);
    if (dir)
        closedir(dir);
    buf_free(&sockets);
    free(folder);
}

/* ---- the policy ---- */

char *seccomp__policy(const struct host *host, const InstanceSpec *spec)
{
    const char *raw = config__get(spec, "raw.seccomp"),
               *allow = get_with_alias(spec, "security.syscalls.allow", "security.syscalls.whitelist"),
               *deny = get_with_alias(spec, "security.syscalls.deny", "security.syscalls.blacklist"),
               *deny_default =
                   get_with_alias(spec, "security.syscalls.deny_default", "security.syscalls.blacklist_default");
    bool with_default = key_bool(&instance_keys, "security.syscalls.deny_default", deny_default);
    if (raw)
        return xstrdup(raw);
    char *calls = list_intercepted(host, spec);
    if (allow == NULL && is_under_quota(spec, NULL)) {
        struct buf lines = {0};
        deny_subvolumes(&lines);
        buf_puts(&lines, calls);
        free(calls);
        calls = buf_take(&lines);
    }
    if (!with_default && !allow && !deny && !*calls) {
        free(calls);
        return NULL;
    }
    char *policy =
        allow ? xasprintf("2\nallowlist\n[all]\n%s%s\n", calls, allow)
              : xasprintf("2\ndenylist\n%s%s%s\n", with_default ? default_denied : "[all]\n", calls, deny ? deny : "");
    free(calls);
    return policy;
}
