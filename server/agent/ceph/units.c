/* The systemd units and the directories of Ceph's daemons; see daemons.h. */
#include "daemons.h"

#include "tool.h"
#include <glob.h>
#include <stdcountof.h>
#include <string.h>
#include <unistd.h>

#define FIND_DISK "/etc/ceph/covey-find-disk"

enum {
    STOP_MS = 300 * 1000, /* systemd needs minutes for an OSD that hangs on a broken disk */
    FSID_BYTES_MAX = 64,
    UNIT_BYTES_MAX = 4096,
};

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

/* A daemon exits if its address, its disk or the monitors are missing, and any of them can be late after a power loss.
 * The units' own limit of a few starts in 30 minutes would then leave it stopped. */
#define KEEP_TRYING(pause) "# Written by covey.\n[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestartSec=" pause "\n"
/* Ceph tells the runs of a daemon apart by process ID: an OSD that got the same one after a power loss would be taken
 * for its former run, and its data would hang. */
#define RANDOM_NONCE "Environment=CEPH_USE_RANDOM_NONCE=1\n"

static const struct {
    const char *type, *text;
} drop_ins[] = {
    {"mon", KEEP_TRYING("10")},
    {"mgr", KEEP_TRYING("10") RANDOM_NONCE},
    {"mds", KEEP_TRYING("10") RANDOM_NONCE},
    /* Each start of an OSD that keeps crashing pauses its placement groups. */
    {"osd", KEEP_TRYING("30") RANDOM_NONCE "ExecStartPre=/bin/sh " FIND_DISK " %i\n"},
};

const char *ceph_daemons_problem(struct arena *arena)
{
    static const char *const packages[] = {"ceph-mon", "ceph-mgr", "ceph-osd"}; /* each has a program of its name */
    const char *missing = "";
    for (size_t i = 0; i < countof(packages); i++) {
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

static int update_file(const char *path, const char *text, bool *changed, struct error *err)
{
    struct buf present = {0};
    const bool same =
        file_read(path, UNIT_BYTES_MAX, &present, ERROR_IGNORED) == STATUS_OK && str_eq(present.data, text);
    buf_free(&present);
    *changed = *changed || !same;
    return same ? STATUS_OK : file_write_atomic(path, text, strlen(text), 0644, err);
}

static int write_unit_files(struct arena *arena, struct error *err)
{
    bool changed = false;
    if (update_file(FIND_DISK, find_disk, &changed, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(drop_ins); i++) {
        const char *directory = arena_printf(arena, "/etc/systemd/system/ceph-%s@.service.d", drop_ins[i].type);
        if (dir_make(directory, 0755, err) != STATUS_OK || update_file(arena_printf(arena, "%s/covey.conf", directory),
                                                                       drop_ins[i].text, &changed, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return changed ? tool__run_for(CEPH_WORDS("systemctl", "daemon-reload"), NULL, NULL, CEPH_COMMAND_MS, err)
                   : STATUS_OK;
}

int ceph_daemons_update_units(struct arena *arena, struct error *err)
{
    return ceph_config_has_daemons() ? write_unit_files(arena, err) : STATUS_OK;
}

bool ceph__daemon_runs(const char *type, const char *id, struct arena *arena)
{
    const char *unit = arena_printf(arena, "ceph-%s@%s.service", type, id);
    return TOOL(ERROR_IGNORED, "systemctl", "is-active", "--quiet", unit) == STATUS_OK;
}

int ceph__daemon_start(const char *type, const char *id, struct arena *arena, struct error *err)
{
    const char *unit = arena_printf(arena, "ceph-%s@%s.service", type, id);
    if (write_unit_files(arena, err) != STATUS_OK ||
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
