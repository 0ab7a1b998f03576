/* `record-changes`: stores a stream of changes (changes.h) for a later `apply-changes`, and the manifest for the next
 * pass. The changes are split into segments, so that applying them needs little more space than it frees. Each segment
 * is a stream of its own, which may be applied again after an interruption. The first is empty, and reserves the space
 * for applying any other. The second has all removals and holes, so that the copy never grows beyond its final size.
 * Runs in a confined child. */
#include "changes.h"

#include "server/helpers/archive/archive_io.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/entries.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/writeback.h"
#include "server/model/storage/file_flags.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define TRIAL_FILE "/" VOLUME_MARKS "trial"
#define TRIAL_DIRECTORY "/" VOLUME_MARKS "trials"

enum {
    SEGMENT_BYTES = 32 << 20,
    SPARE_BYTES = 1 << 20, /* reserved for new directories and the file system's own records */
    FILE_BYTES = 4096,     /* the most that a new file takes beyond its data */
};

struct recorder {
    struct confined to;
    FILE *in;
    FILE *removals, *out; /* the second segment of this pass, and the current one */
    unsigned segments;    /* including those of earlier passes */
    int64_t weight;       /* the bytes that applying the current segment may take */
    int64_t heaviest;
    int manifest; /* -1 in the last pass */
    enum copy_scope scope;
    int64_t unchecked; /* see helper__check_space() */
    struct arena scratch;
    struct confined_result *result;
    bool in_file;                     /* the last name in `path` is an open file */
    bool in_holes;                    /* that file is also open in `removals` */
    char path[HELPER_PATH_BYTES_MAX]; /* of the directory or file that was entered last */
    char data[PIECE_BYTES];
};

static int write_failed(struct error *err)
{
    return error_errno(err, errno, "Failed to store the changes");
}

static void put_named(FILE *out, enum change change, const char *name)
{
    changes__put_number(out, change);
    changes__put_text(out, name);
}

static int add_weight(struct recorder *recorder, int64_t bytes, struct error *err)
{
    recorder->weight += bytes;
    return helper__check_space(&recorder->unchecked, bytes, err);
}

/* ---- segments ---- */

static int open_segment(struct recorder *recorder, FILE **out, struct error *err)
{
    char name[NAME_MAX];
    do {
        snprintf(name, sizeof name, "/" VOLUME_MARKS COPY_SEGMENT_PREFIX "%010u", recorder->segments++);
        *out = fopen(name, "wxe");
    } while (*out == NULL && errno == EEXIST);
    return *out != NULL ? STATUS_OK : write_failed(err);
}

/* Reserves the space of small files too, which is freed when they have been created. */
static int close_segment(FILE *segment, int64_t weight, struct error *err)
{
    const bool written =
        fflush(segment) == 0 && !ferror(segment) &&
        (weight == 0 || fallocate(fileno(segment), FALLOC_FL_KEEP_SIZE, 0, weight) == 0 || errno == EOPNOTSUPP);
    const int status = written ? STATUS_OK : write_failed(err);
    return fclose(segment) == 0 || status != STATUS_OK ? status : write_failed(err);
}

/* Leaves the open file and all directories, and enters them again in the next segment. */
static int begin_next_segment(struct recorder *recorder, struct error *err)
{
    for (const char *at = recorder->path; at != NULL; at = strchr(at, '/') != NULL ? strchr(at, '/') + 1 : NULL) {
        changes__put_number(recorder->out, CHANGE_SKIP);
    }
    if (close_segment(recorder->out, recorder->weight, err) != STATUS_OK ||
        open_segment(recorder, &recorder->out, err) != STATUS_OK) {
        return (int)err->code;
    }
    recorder->heaviest = MAX(recorder->heaviest, recorder->weight);
    recorder->weight = 0;
    for (const char *name = recorder->path; *name == '/';) {
        const size_t length = strcspn(++name, "/");
        changes__put_number(recorder->out, name[length] == '\0' && recorder->in_file ? CHANGE_OPEN : CHANGE_ENTER);
        changes__put_bytes(recorder->out, name, length);
        changes__put_number(recorder->out, 0);
        name += length;
    }
    return STATUS_OK;
}

/* ---- metadata ---- */

/* The former replica is gone when the changes are applied, so whatever this member cannot store must fail now. */
static int try_metadata(struct recorder *recorder, const struct file_metadata *metadata, struct error *err)
{
    const bool directory = S_ISDIR(metadata->mode);
    if ((metadata->attribute_count == 0 && metadata->flags == 0) || !(directory || S_ISREG(metadata->mode))) {
        return STATUS_OK;
    }
    if (directory && mkdir(TRIAL_DIRECTORY, 0700) < 0 && errno != EEXIST) {
        return write_failed(err);
    }
    const int fd = directory ? open(TRIAL_DIRECTORY, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
                             : open(TRIAL_FILE, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return write_failed(err);
    }
    const struct metadata_target target = {
        .file.fd = fd, .path = recorder->path, .btrfs = helper__is_btrfs(fd), .with_hidden = true};
    struct file_metadata unlocked = *metadata; /* the trial file is used again, and then removed */
    unlocked.flags &= ~(unsigned)FILE_FLAGS_LOCKS;
    const int status = metadata__apply(target, &unlocked, &recorder->scratch, err);
    close(fd);
    return status;
}

static int record_metadata(struct recorder *recorder, struct error *err)
{
    struct file_metadata metadata;
    if (metadata__receive(recorder->in, &recorder->to, recorder->path, &recorder->scratch, &metadata, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    metadata__put(recorder->out, &metadata);
    return try_metadata(recorder, &metadata, err);
}

/* ---- the changes ---- */

static void copy_number(const struct recorder *recorder)
{
    changes__put_number(recorder->out, changes__get_number(recorder->in));
}

static int copy_bytes(struct recorder *recorder, size_t *size, struct error *err)
{
    if (!changes__get_bytes(recorder->in, recorder->data, sizeof recorder->data, size)) {
        return changes__damaged(err);
    }
    changes__put_bytes(recorder->out, recorder->data, *size);
    return add_weight(recorder, (int64_t)*size, err);
}

static void leave_name(struct recorder *recorder)
{
    *strrchr(recorder->path, '/') = '\0';
}

static int record_in_file(struct recorder *recorder, uint64_t change, struct error *err)
{
    size_t size = 0;
    if (change == CHANGE_HOLE) { /* only existing files get holes, and always before new data in that place */
        if (!recorder->in_holes) {
            put_named(recorder->removals, CHANGE_OPEN, strrchr(recorder->path, '/') + 1);
            changes__put_number(recorder->removals, 0);
            recorder->in_holes = true;
        }
        changes__put_number(recorder->removals, CHANGE_HOLE);
        changes__put_number(recorder->removals, changes__get_number(recorder->in));
        changes__put_number(recorder->removals, changes__get_number(recorder->in));
        return STATUS_OK;
    }
    if (change != CHANGE_DATA && change != CHANGE_CLOSE) {
        return changes__damaged(err);
    }
    changes__put_number(recorder->out, change);
    copy_number(recorder);
    if (change == CHANGE_DATA) {
        const int status = copy_bytes(recorder, &size, err);
        recorder->result->bytes += (int64_t)size;
        return status;
    }
    if (recorder->in_holes) {
        changes__put_number(recorder->removals, CHANGE_SKIP);
    }
    const int status = record_metadata(recorder, err);
    recorder->in_file = recorder->in_holes = false;
    leave_name(recorder);
    return status;
}

/* An interrupted attempt may have created the file, so it is removed first. */
static int record_file(struct recorder *recorder, uint64_t change, const char *name, struct error *err)
{
    const uint64_t number = changes__get_number(recorder->in);
    const bool creates = change != CHANGE_OPEN || number != 0;
    size_t size = 0;
    if (creates) {
        put_named(recorder->out, CHANGE_REMOVE, name);
    }
    put_named(recorder->out, (enum change)change, name);
    changes__put_number(recorder->out, number);
    recorder->result->entries++;
    recorder->in_file = change == CHANGE_OPEN;
    if ((creates && add_weight(recorder, FILE_BYTES, err) != STATUS_OK) ||
        (!recorder->in_file && copy_bytes(recorder, &size, err) != STATUS_OK) ||
        (change == CHANGE_SPECIAL && record_metadata(recorder, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!recorder->in_file) {
        leave_name(recorder);
    }
    return STATUS_OK;
}

static int record_named(struct recorder *recorder, uint64_t change, struct error *err)
{
    char name[NAME_MAX + 1];
    if (!changes__get_name(recorder->in, recorder->scope, name, recorder->path)) {
        return changes__damaged(err);
    }
    if (change == CHANGE_OPEN || change == CHANGE_SPECIAL || change == CHANGE_LINK) {
        return record_file(recorder, change, name, err);
    }
    if (change != CHANGE_ENTER && change != CHANGE_REMOVE) {
        return changes__damaged(err);
    }
    put_named(recorder->removals, (enum change)change, name);
    if (change == CHANGE_REMOVE) {
        leave_name(recorder);
        return STATUS_OK;
    }
    const uint64_t subvolume = changes__get_number(recorder->in);
    changes__put_number(recorder->removals, subvolume);
    put_named(recorder->out, CHANGE_ENTER, name);
    changes__put_number(recorder->out, subvolume);
    return STATUS_OK;
}

static int record_leave(struct recorder *recorder, struct error *err)
{
    changes__put_number(recorder->removals, CHANGE_SKIP);
    changes__put_number(recorder->out, CHANGE_LEAVE);
    const int status = record_metadata(recorder, err);
    copy_number(recorder);
    leave_name(recorder);
    return status;
}

static int record_changes(struct recorder *recorder, struct error *err)
{
    for (;; arena_clear(&recorder->scratch)) {
        uint64_t change = 0;
        const bool top = recorder->path[0] == '\0';
        if (changes__get_change(recorder->in, recorder->manifest, recorder->data, &change, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (change == CHANGE_END && top) {
            changes__put_number(recorder->removals, CHANGE_SKIP);
            changes__put_number(recorder->out, CHANGE_END);
            return recorder->scope != COPY_MAPPED ? record_metadata(recorder, err) : STATUS_OK;
        }
        const int status = recorder->in_file                ? record_in_file(recorder, change, err)
                           : change == CHANGE_LEAVE && !top ? record_leave(recorder, err)
                                                            : record_named(recorder, change, err);
        if (status != STATUS_OK ||
            (recorder->weight >= SEGMENT_BYTES && begin_next_segment(recorder, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
}

/* ---- the command ---- */

static int record_confined(void *ud, struct confined_result *result, struct error *err)
{
    struct recorder *recorder = ud;
    struct statvfs fs;
    FILE *reserve = NULL;
    recorder->result = result;
    if (helper__enter_root(&recorder->to, err) != STATUS_OK || open_segment(recorder, &reserve, err) != STATUS_OK ||
        open_segment(recorder, &recorder->removals, err) != STATUS_OK ||
        open_segment(recorder, &recorder->out, err) != STATUS_OK || record_changes(recorder, err) != STATUS_OK ||
        close_segment(recorder->removals, 0, err) != STATUS_OK ||
        close_segment(recorder->out, recorder->weight, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t needed = MAX(recorder->heaviest, recorder->weight) + SPARE_BYTES;
    if (statvfs("/", &fs) == 0 && (int64_t)(fs.f_bavail * fs.f_frsize) < needed) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the instance's files");
    }
    changes__put_number(reserve, CHANGE_SKIP);
    return close_segment(reserve, needed, err);
}

/* The arguments and results are those of `apply-changes`, but "target" is the directory for the segments. */
int helper__record_changes(const json_t *in, json_t *out, struct error *err)
{
    static struct recorder recorder; /* the exit releases everything */
    struct confined_result result = {0};
    recorder.scope = (enum copy_scope)helper__number(in, "scope", COPY_MAPPED);
    arena_init(&recorder.scratch);
    if (changes__open_receiver(in, &recorder.to, &recorder.in, &recorder.manifest, err) != STATUS_OK ||
        helper__give_folder(&recorder.to, err) != STATUS_OK ||
        helper__confined(&recorder.to, record_confined, &recorder, &result, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(out, "entries", json_integer(result.entries));
    json_object_set_new(out, "bytes", json_integer(result.bytes));
    return helper__sync_volume(recorder.to.folder, err);
}
