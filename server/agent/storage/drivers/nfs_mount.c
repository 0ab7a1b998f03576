/* The settings and the mount of an nfs pool; see nfs.h. A hard mount waits for its server without a limit, so programs
 * that can be killed do the mounting, the checking and the last unmounting. Any thread. */
#include "nfs.h"

#include "path_lock.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/tools.h"
#include "server/model/storage/nfs_rules.h"
#include "server/model/storage/storage_keys.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

#define MOUNTED ".covey-nfs-mounted" /* in the pool's local directory: the settings of the present mount */
#define PROBE_SECONDS "60"           /* the probe also ends if it outlives the daemon */
/* Without nosharecache, all mounts of an export would share one state, also after it has become stale. */
#define OPTIONS "hard,retry=0,nosharecache,nosuid,nodev"

enum { PROBE_MS = 59 * 1000, PROBE_BYTES_MAX = 4096, RECORD_BYTES_MAX = 16384, DETACH_MS = 3000, DECIMAL = 10 };

/* ---- settings ---- */

int nfs__configure(struct share *fs, const PoolSpec *spec, struct error *err)
{
    const char *options = pools__key(spec, "nfs.mount_options");
    fs->nfs.host = pools__key(spec, "nfs.host");
    fs->path = pools__key(spec, "nfs.path");
    fs->nfs.options = options != NULL ? options : "";
    if (fs->nfs.host == NULL || fs->path == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "An nfs pool needs the keys nfs.host and nfs.path");
    }
    return STATUS_OK;
}

json_t *nfs__pack(const struct share *fs)
{
    return json_pack("{s:s,s:s,s:s,s:s}", "host", fs->nfs.host, "path", fs->path, "options", fs->nfs.options, "member",
                     fs->member);
}

bool nfs__unpack(struct share *fs, json_t *saved)
{
    const char **fields[] = {&fs->nfs.host, &fs->path, &fs->nfs.options, &fs->member};
    const char *values[countof(fields)] = {0};
    const bool valid = json_unpack(saved, "{s:s,s:s,s:s,s:s}", "host", &values[0], "path", &values[1], "options",
                                   &values[2], "member", &values[3]) == 0;
    for (size_t i = 0; i < countof(fields) && valid; i++) {
        *fields[i] = arena_strdup(&fs->arena, values[i]);
    }
    return valid;
}

const char *nfs__source(struct share *fs)
{
    const bool is_ipv6 = strchr(fs->nfs.host, ':') != NULL;
    return arena_printf(&fs->arena, "%s%s%s:%s", is_ipv6 ? "[" : "", fs->nfs.host, is_ipv6 ? "]" : "", fs->path);
}

/* ---- mounting ---- */

int nfs__usable(char **version, struct error *err)
{
    if (!host__has_tool("mount.nfs")) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"nfs\" is not available on this host: the package nfs-common is missing");
    }
    if (access("/sys/module/nfsv4", F_OK) != 0 && kernel_modules_need("nfsv4", false, ERROR_IGNORED) != STATUS_OK) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"nfs\" is not available on this host: it needs the kernel module nfsv4");
    }
    if (version != NULL) {
        *version = xstrdup("4.2");
    }
    return STATUS_OK;
}

int nfs__report_silence(const struct share *fs, int64_t waited_ms, struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION, "The NFS server %s does not answer", fs->nfs.host);
}

/* The program waits for the server only after the mount is gone. */
int nfs__detach(const char *path, struct error *err)
{
    const char *const argv[] = {"umount", "--lazy", "--internal-only", "--no-canonicalize", "--no-mtab", path, NULL};
    struct error why = ERROR_INIT;
    if (share__run_client(argv, DETACH_MS, &why) != STATUS_OK && share__is_mounted(path)) {
        log_warn("nfs.unmount", "path=%s text=\"%s\"", path, why.text); /* the caller does it */
    }
    return STATUS_OK;
}

static const char *record_path(struct share *fs)
{
    return arena_printf(&fs->arena, "%s/" MOUNTED, fs->local);
}

int nfs__forget_mount(struct share *fs, struct error *err)
{
    return dir_remove_all(record_path(fs), err);
}

static bool is_mounted_with_settings(struct share *fs)
{
    struct buf text = {0};
    const bool same = share__is_mounted(fs->mount) &&
                      file_read(record_path(fs), RECORD_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK &&
                      str_eq(text.data, fs->settings);
    buf_free(&text);
    return same;
}

/* `version` is an option with its comma, or "". */
static int mount_version(struct share *fs, const char *version, struct error *err)
{
    const char *options =
        arena_printf(&fs->arena, "%s" OPTIONS "%s%s", version, *fs->nfs.options != '\0' ? "," : "", fs->nfs.options);
    const char *const argv[] = {"mount.nfs", nfs__source(fs), fs->mount, "-n", "-o", options, NULL};
    *err = (struct error)ERROR_INIT;
    return share__run_client(argv, NFS_MOUNT_MS, err);
}

/* mount.nfs itself would go on to 4.0 and 3, whose locks and retries do not survive a restart as safely. */
static int mount_export(struct share *fs, struct error *err)
{
    const bool has_version = strstr(fs->nfs.options, "vers=") != NULL;
    struct error why = ERROR_INIT;
    if (share__clear_mount_point(fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = mount_version(fs, has_version ? "" : "vers=4.2,", &why);
    if (status == STATUS_FAILED_PRECONDITION && !has_version) {
        status = mount_version(fs, "vers=4.1,", &why);
    }
    if (status == STATUS_DEADLINE_EXCEEDED) {
        return nfs__report_silence(fs, NFS_MOUNT_MS, err);
    }
    if (status != STATUS_OK) { /* no caller may take this for a missing volume */
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to mount %.300s with NFS 4.1 or later: %.500s",
                         nfs__source(fs), why.text);
    }
    if (mount(NULL, fs->mount, NULL, MS_PRIVATE, NULL) != 0) { /* see share__bind() */
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to make %s private: %s", fs->mount,
                         strerrordesc_np(errno));
    }
    return file_write_atomic(record_path(fs), fs->settings, strlen(fs->settings), 0600, err);
}

/* A check with former keys may outlast their change by a minute, and must not bring back the former server. */
static int mount_if_current(struct share *fs, struct error *err)
{
    struct path_lock lock;
    struct share saved;
    path_lock__take(&lock, fs->mount);
    int status =
        share__from_directory(fs->local, &saved, ERROR_IGNORED) == STATUS_OK && str_eq(saved.settings, fs->settings)
            ? STATUS_OK
            : error_set(err, STATUS_FAILED_PRECONDITION, "The storage pool has been changed meanwhile");
    share__close(&saved);
    if (status == STATUS_OK) {
        status = mount_export(fs, err);
    }
    path_lock__release(&lock);
    return status;
}

/* ---- checking ---- */

/* The client never answers statfs() from its cache. DEADLINE_EXCEEDED means silence, and any other error a refusal. */
static int ask_server(struct share *fs, struct share_space *space, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    const char *const argv[] = {"timeout",       "--foreground",      PROBE_SECONDS, "stat",
                                "--file-system", "--format=%S %b %a", fs->mount,     NULL};
    struct process_result result = {0};
    int status = process_run(argv, env, NULL, PROBE_BYTES_MAX, PROBE_MS, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        const char *reason = strrchr(result.err.data, ':');
        reason = reason != NULL ? reason + 1 : " no reason given";
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The NFS server %s refuses the export %.300s:%.*s",
                           fs->nfs.host, fs->path, (int)strcspn(reason, "\n"), reason);
    } else if (status == STATUS_OK) {
        char *rest = result.out.data;
        const int64_t block = strtoll(rest, &rest, DECIMAL), all = strtoll(rest, &rest, DECIMAL);
        *space = (struct share_space){.used = (all - strtoll(rest, NULL, DECIMAL)) * block, .total = all * block};
    }
    process_result_free(&result);
    return status;
}

int nfs__check(struct share *fs, bool may_mount, struct share_space *space, struct error *err)
{
    struct error why = ERROR_INIT;
    int status = is_mounted_with_settings(fs) ? ask_server(fs, space, &why) : STATUS_FAILED_PRECONDITION;
    if (status == STATUS_FAILED_PRECONDITION) {
        if (share__is_mounted(fs->mount)) {
            log_warn("nfs.mount", "path=%s text=\"%s; running instances get the new mount at their next start\"",
                     fs->mount, why.code != STATUS_OK ? why.text : "The pool's keys have changed");
        }
        if (mount_if_current(fs, err) != STATUS_OK) {
            return (int)err->code;
        }
        why = (struct error)ERROR_INIT;
        status = ask_server(fs, space, &why);
    }
    if (status == STATUS_DEADLINE_EXCEEDED) {
        return nfs__report_silence(fs, PROBE_MS, err);
    }
    return status == STATUS_OK ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "%s", why.text);
}
