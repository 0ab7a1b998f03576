/* `restic-restore`: writes one volume of a snapshot into a volume's directory. That is empty, or has another volume of
 * the same snapshot (restic_update.c). */
#include "restic.h"

#include "proto/core/cleanup.h"
#include "segments.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/sandbox.h"
#include "server/helpers/common/writeback.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/machines/machine_files.h"
#include "server/model/storage/omissions.h"
#include "sparse_files.h"
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <linux/openat2.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#define DISK "rootfs/" MACHINE_DISK_NAME

struct restoring {
    struct restic_session session;
    const char *prefix, *base; /* in the snapshot; `base` is "" if the directory is empty */
    const char *target;
    const char *token;   /* of the packed files, or "" */
    int directory, tree; /* the target, and a mount of it */
    struct id_ranges ids;
    int64_t disk_bytes; /* 0 unless the volume has a disk */
    bool only_disk;
    bool has_segments; /* its disk is not among its files */
    struct restic_selection selection;
    unsigned omitted; /* see omissions.h */
    bool finished;    /* restic has reached the end of the snapshot */
};

/* ---- the run ---- */

static void read_status(void *ud, const char *line)
{
    struct restoring *in = ud;
    json_t *status = json_loads(line, 0, NULL);
    in->finished = in->finished || str_eq(helper__text(status, "message_type"), "summary");
    restic__send(&in->session, json_pack("{s:I}", "bytes", (json_int_t)helper__number(status, "bytes_restored", 0)));
    json_decref(status);
}

/* As with archives, an unprivileged container does not get device nodes. */
static bool is_refused_device(void *ud, const char *message)
{
    static const char end[] = ": operation not permitted";
    struct restoring *in = ud;
    const bool is_refused = in->ids.count > 0 && str_prefix(message, "mknod ") && strlen(message) > strlen(end) &&
                            str_eq(message + strlen(message) - strlen(end), end);
    in->omitted |= is_refused ? OMITTED_DEVICES : 0;
    return is_refused;
}

/* The patterns follow restic__belongs() and server/model/storage/file_attributes.h. */
static void add_filters(struct restoring *in, struct restic_run *run)
{
    struct restic_session *session = &in->session;
    if (in->only_disk) {
        RESTIC_ADD(session, run, "--include=/" DISK);
    } else if (in->selection.all) {
        RESTIC_ADD(session, run, "--include=/rootfs", "--include=/templates", "--include=/metadata.yaml",
                   "--include=/" OCI_CONFIG_FILE, "--include=/" TPM_STATE_PREFIX "*");
    }
    for (size_t i = 0; i < in->selection.count && !in->selection.all; i++) {
        RESTIC_ADD(session, run, restic__include(session, in->selection.paths[i]));
    }
    if (in->has_segments) {
        RESTIC_ADD(session, run, "--include=!/" DISK); /* or an update would delete it */
    }
    if (*in->token != '\0') {
        RESTIC_ADD(session, run, arena_printf(&session->arena, "--exclude-xattr=" SPARSE_ATTRIBUTE "%s", in->token));
    }
    if (in->ids.count > 0) {
        RESTIC_ADD(session, run, "--exclude-xattr=trusted.*", "--exclude-xattr=security.*",
                   "--exclude-xattr=!security.capability");
    } else {
        RESTIC_ADD(session, run, "--exclude-xattr=security.selinux", "--exclude-xattr=security.sehash",
                   "--exclude-xattr=security.apparmor", "--exclude-xattr=security.ima", "--exclude-xattr=security.evm",
                   "--exclude-xattr=security.SMACK64*", "--exclude-xattr=security.bpf.*");
    }
}

static int run_restore(struct restoring *in, enum restic_lock lock, bool updates, struct error *err)
{
    const struct restic_mount volume = {in->target, "/volume", true, -1};
    struct restic_run run = {.lock = lock,
                             .mounts = &volume,
                             .mount_count = 1,
                             .ids = &in->ids,
                             .keeps_holes = updates,
                             .on_output = read_status,
                             .on_error = is_refused_device,
                             .ud = in};
    RESTIC_ADD(&in->session, &run, "restore", "--json", "--sparse", "--overwrite=always", "--target=/volume",
               restic__subtree(&in->session, in->prefix));
    if (updates) {
        RESTIC_ADD(&in->session, &run, "--delete");
    }
    add_filters(in, &run);
    in->finished = false;
    if ((updates && restic__break_links(err) != STATUS_OK) || restic__try(&in->session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool only_devices = run.exit_code == RESTIC_EXIT_FAILED && in->finished && run.errors == 0 &&
                              str_prefix(run.last_message, "Fatal: There were ");
    return only_devices ? STATUS_OK : restic__result(&run, err);
}

/* The first attempt takes no lock, so that it works with read-only access and beside the lock of a lost cluster. A
 * prune may then move data that it needs, so the second attempt takes one. */
static int restore_files(struct restoring *in, struct error *err)
{
    const int status = run_restore(in, RESTIC_NO_LOCK, *in->base != '\0', err);
    if (status != STATUS_INTERNAL) {
        return status;
    }
    struct error second = ERROR_INIT;
    in->selection.all = true;
    if (run_restore(in, RESTIC_SHARED_LOCK, true, &second) != STATUS_OK) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

/* ---- the result ---- */

typedef int entry_visitor(const struct restoring *in, FTS *walk, FTSENT *file, struct error *err);

static int visit_entries(const struct restoring *in, entry_visitor *visit, struct error *err)
{
    char *const top[] = {".", NULL};
    FTS *walk = fts_open(top, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    if (walk == NULL) {
        return error_errno(err, errno, "Failed to list the volume");
    }
    int status = STATUS_OK;
    for (FTSENT *file; status == STATUS_OK && (file = fts_read(walk)) != NULL;) {
        status = visit(in, walk, file, err);
    }
    fts_close(walk);
    return status;
}

/* The host mounts `rootfs`, and opens disks and the state of firmware and TPMs. None of them may lead elsewhere. */
static int check_entry(const struct restoring *in, FTS *walk, FTSENT *file, struct error *err)
{
    const char *path = file->fts_path + 1;
    const bool is_directory = file->fts_info == FTS_D || file->fts_info == FTS_DP, is_root = str_eq(path, "/rootfs");
    const bool is_opened =
        str_prefix(path, "/" TPM_STATE_PREFIX) || (in->disk_bytes > 0 && str_prefix(path, "/rootfs"));
    if ((is_root && !is_directory) || (is_opened && !is_directory && file->fts_info != FTS_F)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's \"%.200s\" has the wrong type", path);
    }
    if (file->fts_level > 0 && !is_opened) {
        fts_set(walk, file, FTS_SKIP);
    }
    return STATUS_OK;
}

/* Makes the volume the working directory. Reading it there leaves the access times, which its clones share. */
static int enter_volume(struct restoring *in, struct error *err)
{
    struct mount_attr no_times = {.attr_set = MOUNT_ATTR_NOATIME, .attr_clr = MOUNT_ATTR__ATIME};
    in->tree = sandbox__clone(in->directory);
    if (in->tree < 0 || fchdir(in->tree) < 0) {
        return error_errno(err, errno, "Failed to enter the volume");
    }
    /* A host that is a container may refuse this. */
    (void)mount_setattr(in->tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &no_times, sizeof no_times);
    return STATUS_OK;
}

static bool has_flags(const struct restoring *in, const char *prefix)
{
    return json_object_get(json_object_get(in->session.in, "flagged"), prefix) != NULL;
}

/* The last step, because flags can lock files. The host still has to change a disk. */
static int restore_flags(struct restoring *in, struct error *err)
{
    const bool is_trusted = in->ids.count == 0 || json_is_true(json_object_get(in->session.in, "privileged"));
    return has_flags(in, in->prefix)
               ? restic__set_flags(&in->session, in->prefix, is_trusted && in->disk_bytes == 0, &in->omitted, err)
               : STATUS_OK;
}

/* A disk belongs to the owner of its directory. */
static int restore_segments(struct restoring *in, struct error *err)
{
    const int flags = O_RDWR | O_NONBLOCK | (*in->base == '\0' ? O_CREAT | O_TRUNC : 0);
    struct stat owner;
    AUTO(close_descriptor)
    int disk = helper__open_within(AT_FDCWD, DISK, flags, (flags & O_CREAT) != 0 ? 0600 : 0,
                                   RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    if (disk < 0 || stat("rootfs", &owner) < 0 || fchown(disk, owner.st_uid, owner.st_gid) < 0) {
        return error_errno(err, errno, "Failed to open the disk");
    }
    return segments__restore(&in->session, in->prefix, in->base, disk, err);
}

/* For the block volume that receives the disk of a machine. */
static int restore_only_segments(struct restoring *in, struct error *err)
{
    struct stat owner;
    if (enter_volume(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (stat(".", &owner) < 0 || (mkdir("rootfs", 0711) < 0 && errno != EEXIST) ||
        lchown("rootfs", owner.st_uid, owner.st_gid) < 0) {
        return error_errno(err, errno, "Failed to create the directory of the disk");
    }
    return restore_segments(in, err);
}

static int restore_volume(struct restoring *in, struct error *err)
{
    const bool updates = *in->base != '\0', updates_disk = updates && in->disk_bytes > 0 && !in->has_segments;
    if (in->has_segments && in->only_disk) {
        return restore_only_segments(in, err);
    }
    in->selection.all = in->selection.all || !updates;
    if (enter_volume(in, err) != STATUS_OK ||
        (has_flags(in, in->base) && restic__clear_flags(&in->session, in->base, err) != STATUS_OK)) {
        return (int)err->code;
    }
    json_t *clones = updates && *in->token != '\0' ? sparse__keep_clones() : NULL;
    if ((updates && restic__compare(&in->session, in->base, in->prefix, &in->selection, err) != STATUS_OK) ||
        (updates_disk && restic__resize_disk(in->disk_bytes, err) != STATUS_OK) ||
        ((in->selection.all || in->selection.count > 0) && restore_files(in, err) != STATUS_OK) ||
        visit_entries(in, check_entry, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (access("rootfs", F_OK) < 0) {
        return error_set(err, STATUS_DATA_LOSS, "The backup lacks %s", in->prefix);
    }
    if (*in->token != '\0') {
        return sparse__unpack_volume(in->token, clones, err);
    }
    if (in->has_segments) {
        return restore_segments(in, err);
    }
    return updates_disk && in->selection.disk_differs ? restic__punch_disk(err) : STATUS_OK;
}

static int prepare(const json_t *in, const json_t *volume, struct restoring *out, struct error *err)
{
    out->prefix = helper__text(volume, "prefix");
    out->base = helper__text(volume, "base");
    out->token = helper__text(in, "sparse");
    out->target = helper__text(volume, "volume");
    out->disk_bytes = helper__number(volume, "disk_bytes", 0);
    out->has_segments = json_object_get(json_object_get(in, "disks"), out->prefix) != NULL;
    out->directory = open(out->target, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (out->directory < 0) {
        return error_errno(err, errno, "Failed to open the target directory");
    }
    return restic__open(in, &out->session, err);
}

/* Input: "snapshot", "prefix" (of the volume in it), "volume" (the directory), "base" (the prefix of what that has
 * now), "flagged", "disks", "sparse", "privileged" (as for `restore`), "ids", "disk_bytes" and "only_disk" (of a
 * machine, for a block volume). Output: "omitted". */
int helper__restic_restore(const json_t *in, json_t *out, struct error *err)
{
    struct confined to = helper__map(in, err);
    struct restoring restoring = {.ids = to.ids, .only_disk = json_is_true(json_object_get(in, "only_disk"))};
    /* An unprivileged base lacks devices and attributes that this volume may have. */
    restoring.selection.all = to.ids.count == 0;
    if (err->code != STATUS_OK || prepare(in, in, &restoring, err) != STATUS_OK) {
        return (int)err->code;
    }
    to.folder = restoring.directory;
    if (helper__give_folder(&to, err) != STATUS_OK || restore_volume(&restoring, err) != STATUS_OK ||
        restore_flags(&restoring, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(out, "omitted", json_integer(restoring.omitted));
    return helper__sync_volume(to.folder, err);
}

/* ---- export ---- */

static int give_to_nobody(const struct restoring *in, FTS *walk, FTSENT *file, struct error *err)
{
    const bool is_known = file->fts_info != FTS_NS && file->fts_info != FTS_ERR && file->fts_info != FTS_DP;
    const bool user = is_known && file->fts_statp->st_uid >= RESTIC_OWNER_ID;
    const bool group = is_known && file->fts_statp->st_gid >= RESTIC_OWNER_ID;
    if ((user || group) &&
        lchown(file->fts_path, user ? RESTIC_NOBODY_ID : (uid_t)-1, group ? RESTIC_NOBODY_ID : (gid_t)-1) < 0) {
        return error_errno(err, errno, "Failed to set the owner of \"%.200s\"", file->fts_path);
    }
    return STATUS_OK;
}

/* One directory serves all volumes in turn. */
int restic__restore_for_export(const json_t *in, const json_t *volume, struct error *err)
{
    struct restoring restoring = {0};
    if (prepare(in, volume, &restoring, err) != STATUS_OK) {
        return (int)err->code;
    }
    restoring.session.guarded = restoring.directory;
    restoring.session.free_bytes_min = helper__number(in, "free_bytes_min", 0);
    if (restore_volume(&restoring, err) != STATUS_OK || visit_entries(&restoring, give_to_nobody, err) != STATUS_OK ||
        restore_flags(&restoring, err) != STATUS_OK) {
        return (int)err->code;
    }
    close(restoring.directory);
    close(restoring.tree);
    restic__close(&restoring.session);
    return chdir("/") == 0 ? STATUS_OK : error_errno(err, errno, "Failed to leave the volume");
}
