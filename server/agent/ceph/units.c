/* The systemd units and the directories of Ceph's daemons; see daemons.h. */
#include "daemons.h"

#include "tool.h"
#include <glob.h>
#include <string.h>
#include <unistd.h>

#define FIND_DISK "/etc/ceph/covey-find-disk"

enum { STOP_MS = 300 * 1000, FSID_BYTES_MAX = 64 }; /* systemd needs minutes for an OSD that hangs on a broken disk */

/* ceph-osd checks the label again, so it never uses another disk. The scan omits devices that guests write. */
static const char find_disk[] =
    "# Written by covey. Links an OSD to the disk with its label, whatever that is called after a reboot.\n"
    "data=" CEPH_DATA "/osd/ceph-$1\n"
    "label=\"bluestore block device\n$(cat \"$data/fsid\")\"\n"
    "try() {\n"
    "  [ -b \"$1\" ] && [ \"$(timeout 10 head -c 59 \"$1\" 2>/dev/null | tr -d '\\0')\" = \"$label\" ] || return 0\n"
    "  ln -sfn \"$1\" \"$data/block\" && chown ceph:ceph \"$1\"\n"
    "  exit\n"
    "}\n"
    "for _ in 1 2 3 4 5 6 7 8 9 10; do\n"
    "  try \"$(readlink \"$data/block\")\"\n"
    "  for device in /dev/disk/by-id/* /dev/*; do\n"
    "    [ -b \"$device\" ] || continue\n"
    "    case $(readlink -f \"$device\") in /dev/dm-* | /dev/rbd* | /dev/nbd* | /dev/zd*) ;; *) try \"$device\" ;; "
    "esac\n"
    "  done\n"
    "  sleep 3\n"
    "done\n"
    "echo \"No disk has the label of osd.$1\" >&2\n"
    "exit 1\n";

/* A daemon exits after five minutes without monitors. The units' own limit of three starts in 30 minutes would leave it
 * stopped when the other hosts return late from a power loss. And Ceph tells the runs of a daemon apart by process ID:
 * an OSD that got the same one after the power loss would be taken for its former run, and its data would hang. */
#define DROP_IN                                                                                                        \
    "# Written by covey.\n[Unit]\nStartLimitIntervalSec=5min\n[Service]\nEnvironment=CEPH_USE_RANDOM_NONCE=1\n"

const char *ceph_daemons_problem(struct arena *arena)
{
    static const char *const packages[] = {"ceph-mon", "ceph-mgr", "ceph-osd"}; /* each has a program of its name */
    const char *missing = "";
    for (size_t i = 0; i < sizeof packages / sizeof *packages; i++) {
        missing = host__has_tool(packages[i]) ? missing : arena_printf(arena, "%s %s", missing, packages[i]);
    }
    if (!str_empty(missing)) {
        return arena_printf(arena, "it lacks packages of Ceph; run \"apt install%s\"", missing);
    }
    return access("/run/systemd/system", F_OK) == 0 ? "" : "Ceph's daemons need systemd, which does not run on it";
}

static size_t count_paths(const char *pattern)
{
    glob_t found = {0};
    const size_t count = glob(pattern, GLOB_NOSORT, NULL, &found) == 0 ? found.gl_pathc : 0;
    globfree(&found);
    return count;
}

int64_t ceph_daemons_memory(void)
{
    if (access(FIND_DISK, F_OK) != 0) {
        return 0;
    }
    return (int64_t)count_paths(CEPH_DATA "/osd/ceph-*") * CEPH_OSD_MEMORY_BYTES +
           (count_paths(CEPH_DATA "/mon/ceph-*") > 0 ? CEPH_BASE_MEMORY_BYTES : 0) +
           (int64_t)count_paths(CEPH_DATA "/mds/ceph-*") * CEPH_METADATA_MEMORY_BYTES;
}

const char *ceph__daemon_directory(const char *type, const char *id, struct arena *arena)
{
    return arena_printf(arena, CEPH_DATA "/%s/ceph-%s", type, id);
}

int ceph__create_directory(const char *path, struct error *err)
{
    if (TOOL(err, "install", "-d", "-o", "ceph", "-g", "ceph", "-m", "0750", path) != STATUS_OK) {
        return (int)err->code;
    }
    return file_sync_parent(path, err);
}

int ceph__create_file(const char *directory, const char *name, const char *text, struct arena *arena, struct error *err)
{
    const char *path = arena_printf(arena, "%s/%s", directory, name);
    if (file_write_atomic(path, text, strlen(text), 0600, err) != STATUS_OK) {
        return (int)err->code;
    }
    return TOOL(err, "chown", "--no-dereference", "ceph:ceph", path);
}

static int write_drop_in(const char *type, const char *text, struct arena *arena, struct error *err)
{
    const char *directory = arena_printf(arena, "/etc/systemd/system/ceph-%s@.service.d", type);
    if (dir_make(directory, 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_write_atomic(arena_printf(arena, "%s/covey.conf", directory), text, strlen(text), 0644, err);
}

int ceph__daemon_start(const char *type, const char *id, struct arena *arena, struct error *err)
{
    const char *unit = arena_printf(arena, "ceph-%s@%s.service", type, id);
    if (file_write_atomic(FIND_DISK, find_disk, strlen(find_disk), 0644, err) != STATUS_OK ||
        write_drop_in("mgr", DROP_IN, arena, err) != STATUS_OK ||
        write_drop_in("mds", DROP_IN, arena, err) != STATUS_OK ||
        write_drop_in("osd", DROP_IN "ExecStartPre=/bin/sh " FIND_DISK " %i\n", arena, err) != STATUS_OK ||
        TOOL(err, "systemctl", "enable", "ceph.target", arena_printf(arena, "ceph-%s.target", type), unit) !=
            STATUS_OK ||
        /* The daemon must return after a power loss once the cluster counts on it. */
        tool__run_for(CEPH_WORDS("sync", "--file-system", "/etc/systemd/system", CEPH_DATA), NULL, NULL, STOP_MS,
                      err) != STATUS_OK) {
        return (int)err->code;
    }
    (void)TOOL(ERROR_IGNORED, "systemctl", "reset-failed", unit); /* fails if the unit is not loaded */
    return tool__run_for(CEPH_WORDS("systemctl", "start", unit), NULL, NULL, CEPH_COMMAND_MS, err);
}

int ceph__daemon_remove(const char *type, const char *id, struct arena *arena, struct error *err)
{
    const char *unit = arena_printf(arena, "ceph-%s@%s.service", type, id),
               *directory = ceph__daemon_directory(type, id, arena);
    if (access(directory, F_OK) != 0) {
        return STATUS_OK;
    }
    if (tool__run_for(CEPH_WORDS("systemctl", "disable", "--now", unit), NULL, NULL, STOP_MS, err) != STATUS_OK) {
        return (int)err->code;
    }
    (void)TOOL(ERROR_IGNORED, "systemctl", "reset-failed", unit); /* likewise */
    return dir_remove_all(directory, err);
}

static bool has_fsid(const char *directory, const char *uuid, struct arena *arena)
{
    struct buf text = {0};
    const bool same =
        file_read(arena_printf(arena, "%s/fsid", directory), FSID_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK &&
        text.len > 0 && str_prefix(text.data, uuid);
    buf_free(&text);
    return same;
}

int ceph_daemons_retire(const char *osd_uuid, struct arena *arena, struct error *err)
{
    glob_t found = {0};
    int status = STATUS_OK;
    (void)glob(osd_uuid != NULL ? CEPH_DATA "/osd/ceph-*" : CEPH_DATA "/{mds,osd,mgr,mon}/ceph-*", GLOB_BRACE, NULL,
               &found);
    for (size_t i = 0; i < found.gl_pathc && status == STATUS_OK; i++) {
        const char *type = found.gl_pathv[i] + strlen(CEPH_DATA "/"), *id = type + strlen("osd/ceph-");
        if (osd_uuid == NULL || has_fsid(found.gl_pathv[i], osd_uuid, arena)) {
            status = ceph__daemon_remove(arena_strndup(arena, type, strlen("osd")), id, arena, err);
        }
    }
    globfree(&found);
    return status;
}
