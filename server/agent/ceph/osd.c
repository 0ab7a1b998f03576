/* Creates an OSD by the manual procedure of Ceph's documentation; see daemons.h and docs/design/ceph.md. */
#include "daemons.h"

#include "disks.h"
#include "state.h"
#include "tool.h"
#include <errno.h>
#include <glob.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MKFS_MS = 600 * 1000, FSID_BYTES_MAX = 64 };

static const char *marker_of(const char *uuid, struct arena *arena)
{
    return arena_printf(arena, CEPH_UNFINISHED "/%s", uuid);
}

/* Their markers stay, because their disks keep the labels. */
static int discard_unfinished(const struct ceph_state *state, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < state->osd_count; i++) {
        const struct ceph_osd *osd = &state->osds[i];
        const char *id = arena_printf(arena, "%d", osd->id);
        if (!osd->up && str_empty(osd->host) && access(marker_of(osd->uuid, arena), F_OK) == 0 &&
            (ceph__daemon_remove("osd", id, arena, err) != STATUS_OK ||
             CEPH_COMMAND(err, "osd", "purge", id, "--yes-i-really-mean-it") != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* `device` is the kernel's name, which cannot be reused while the disk is open. */
static int format_disk(const char *id, const char *uuid, const char *key, const char *device, struct arena *arena,
                       struct error *err)
{
    const char *directory = ceph__daemon_directory("osd", id, arena);
    /* A directory with this number is left from an OSD that was removed while the host was away. */
    if (ceph__daemon_remove("osd", id, arena, err) != STATUS_OK ||
        ceph__create_directory(directory, err) != STATUS_OK ||
        ceph__create_file(directory, "keyring", arena_printf(arena, "[osd.%s]\nkey = %s\n", id, key), arena, err) !=
            STATUS_OK ||
        TOOL(err, "ln", "-s", device, arena_printf(arena, "%s/block", directory)) != STATUS_OK ||
        TOOL(err, "chown", "ceph:ceph", device) != STATUS_OK) {
        return (int)err->code;
    }
    return tool__run_for(CEPH_WORDS("ceph-osd", "--mkfs", "--id", id, "--osd-uuid", uuid, "--osd-objectstore",
                                    "bluestore", "--setuser", "ceph", "--setgroup", "ceph"),
                         NULL, NULL, MKFS_MS, err);
}

/* Returns the new OSD's number, or NULL with an error. */
static const char *create_on_open_disk(int fd, const char *stable_path, struct arena *arena, struct error *err)
{
    char uuid[37];
    uuid_new(uuid);
    const char *marker = marker_of(uuid, arena);
    const char *device = ceph_tool_text(
        CEPH_WORDS("readlink", "-e", arena_printf(arena, "/proc/%d/fd/%d", getpid(), fd)), NULL, arena, err);
    const char *key =
        device != NULL ? ceph_tool_text(CEPH_WORDS("ceph-authtool", "--gen-print-key"), NULL, arena, err) : NULL;
    if (key == NULL || ceph__create_directory(CEPH_UNFINISHED, err) != STATUS_OK ||
        file_write_atomic(marker, "", 0, 0600, err) != STATUS_OK) {
        return NULL;
    }
    const char *id = ceph_tool_text(CEPH_WORDS("ceph", "osd", "new", uuid, "-i", "-"),
                                    arena_printf(arena, "{\"cephx_secret\": \"%s\"}", key), arena, err);
    if (id == NULL || format_disk(id, uuid, key, device, arena, err) != STATUS_OK) {
        return NULL;
    }
    crash_point("ceph:formatted");
    const char *link = arena_printf(arena, "%s/block", ceph__daemon_directory("osd", id, arena));
    if (TOOL(err, "ln", "-sfn", stable_path, link) != STATUS_OK || file_sync_parent(link, err) != STATUS_OK ||
        dir_remove_all(marker, err) != STATUS_OK || file_sync_parent(marker, err) != STATUS_OK) {
        return NULL;
    }
    return id;
}

int ceph_osd_start(const Covey__V1__CephNewDisk *disk, struct arena *arena, int32_t *started, struct error *err)
{
    struct ceph_state state;
    const CephDiskFacts *facts = ceph_disk_inspect(disk->path, arena);
    if (ceph_state_read_daemons(CEPH_COMMAND_MS, arena, &state, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct ceph_osd *osd = ceph_state_find_osd(&state, facts->osd_uuid);
    const char *id = osd != NULL ? arena_printf(arena, "%d", osd->id) : NULL;
    if (osd != NULL && access(ceph__daemon_directory("osd", id, arena), F_OK) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "%s holds osd.%s, whose directory is not on this host; remove that OSD first", disk->path, id);
    }
    if (osd == NULL) {
        int fd = -1;
        crash_point("ceph:erasing");
        if (discard_unfinished(&state, arena, err) != STATUS_OK ||
            (!str_empty(facts->osd_uuid) && ceph_daemons_retire(facts->osd_uuid, arena, err) != STATUS_OK) ||
            ceph_disk_erase(disk, facts->osd_uuid, arena, &fd, err) != STATUS_OK) {
            return (int)err->code;
        }
        id = create_on_open_disk(fd, facts->stable_path, arena, err);
        close(fd);
    }
    if (id == NULL || ceph__daemon_start("osd", id, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t number = 0;
    if (parse_i64(id, 0, INT32_MAX, &number) != 0) {
        return error_set(err, STATUS_INTERNAL, "Ceph has given the OSD the number \"%s\"", id);
    }
    *started = (int32_t)number;
    return STATUS_OK;
}

int ceph_osd_retire_removed(struct arena *arena, struct error *err)
{
    struct ceph_state state = {0};
    glob_t files = {0};
    (void)glob(CEPH_DATA "/osd/ceph-*/fsid", 0, NULL, &files); /* a failure leaves no paths */
    int status = files.gl_pathc > 0 ? ceph_state_read_daemons(CEPH_QUERY_MS, arena, &state, err) : STATUS_OK;
    /* Monitors that know no OSD at all have been created again, and the directories are needed to recover them. */
    for (size_t i = 0; i < files.gl_pathc && state.osd_count > 0 && status == STATUS_OK; i++) {
        struct buf text = {0};
        (void)file_read(files.gl_pathv[i], FSID_BYTES_MAX, &text, ERROR_IGNORED); /* the OSD then stays */
        const char *uuid = text.len > 0 ? arena_strndup(arena, text.data, strcspn(text.data, "\n")) : "";
        buf_free(&text);
        if (uuid_valid(uuid) && ceph_state_find_osd(&state, uuid) == NULL) {
            log_info("ceph.retire", "osd=%s text=\"Ceph no longer has this OSD\"", uuid);
            status = ceph_daemons_retire(uuid, arena, err);
        }
    }
    globfree(&files);
    return status;
}
