/* `restic-snapshots`, `restic-prune` and `restic-check`. A list of snapshots has no limit, so it goes to the stream, as
 * lines with "id", "tags", "time" and "damaged". */
#include "restic.h"

#include "commands.h"
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    SHORT_ID_DIGITS = 8,
    TEMPORARY_S_MAX = 24 * 3600, /* since the last write to such a file */
    REPAIRED_PACKS_MAX = 64,     /* more suggest a fault of the connection or of this host; their copies need 1 GiB */
};

static void read_json(void *ud, const char *line)
{
    json_t *value = json_loads(line, 0, NULL);
    if (value != NULL) {
        *(json_t **)ud = value;
    }
}

/* `intact` has the short IDs of the snapshots that are not damaged. NULL stands for all. */
static int send_snapshots(struct restic_session *session, const json_t *intact, struct error *err)
{
    json_t *list = NULL, *one = NULL;
    struct restic_run run = {.on_output = read_json, .ud = &list};
    size_t i = 0;
    RESTIC_ADD(session, &run, "snapshots", "--json");
    if (restic__run(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!json_is_array(list)) {
        return error_set(err, STATUS_INTERNAL, "restic has printed no list of snapshots");
    }
    json_array_foreach(list, i, one)
    {
        const char *id = helper__text(one, "id");
        const bool damaged =
            intact != NULL && json_object_get(intact, arena_strndup(&session->arena, id, SHORT_ID_DIGITS)) == NULL;
        restic__send(session, json_pack("{s:s, s:O?, s:s, s:b}", "id", id, "tags", json_object_get(one, "tags"), "time",
                                        helper__text(one, "time"), "damaged", damaged));
    }
    return STATUS_OK;
}

int helper__restic_snapshots(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    return send_snapshots(&session, NULL, err);
}

/* ---- prune ---- */

static void add_ids(struct restic_session *session, struct restic_run *run, const json_t *ids, size_t first, size_t end)
{
    RESTIC_ADD(session, run, "--");
    for (size_t i = first; i < end && i < json_array_size(ids); i++) {
        RESTIC_ADD(session, run, json_string_value(json_array_get(ids, i)));
    }
}

/* restic never removes the temporary files that a killed run has left in a directory. */
static void remove_temporary_files(struct restic_session *session)
{
    const int repository = open(helper__text(session->repository, "location"), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    glob_t found = {0};
    if (repository >= 0 && fchdir(repository) == 0 && glob("data/*/*-tmp-*", GLOB_NOSORT, NULL, &found) == 0) {
        for (size_t i = 0; i < found.gl_pathc; i++) {
            struct stat st;
            if (lstat(found.gl_pathv[i], &st) == 0 && time(NULL) - st.st_mtime > TEMPORARY_S_MAX) {
                (void)unlink(found.gl_pathv[i]); /* the next prune tries again */
            }
        }
    }
    globfree(&found);
}

/* Input: "forget", the IDs of the snapshots to remove first. */
int helper__restic_prune(const json_t *in, json_t *out, struct error *err)
{
    enum { IDS_PER_RUN = 5000 }; /* fit on a command line */
    const json_t *ids = json_object_get(in, "forget");
    struct restic_session session;
    struct restic_run prune = {.lock = RESTIC_EXCLUSIVE_LOCK};
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(ids); i += IDS_PER_RUN) {
        struct restic_run forget = {.lock = RESTIC_EXCLUSIVE_LOCK};
        RESTIC_ADD(&session, &forget, "forget", "--json");
        add_ids(&session, &forget, ids, i, i + IDS_PER_RUN);
        if (restic__run(&session, &forget, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (*helper__text(session.repository, "directory") != '\0') {
        remove_temporary_files(&session);
    }
    RESTIC_ADD(&session, &prune, "prune", "--json");
    const int status = restic__run(&session, &prune, err);
    if (status != STATUS_RESOURCE_EXHAUSTED) {
        return status;
    }
    /* Whole packs can go without copying anything. That gives the next prune the space for the others. */
    *err = (struct error)ERROR_INIT;
    json_object_set_new(out, "partial", json_true());
    RESTIC_ADD(&session, &prune, "--max-repack-size=0");
    return restic__run(&session, &prune, err);
}

/* ---- check ---- */

struct checking {
    json_t *summary;
    bool lacks_packs;
    json_t *intact; /* see send_snapshots() */
    char current[SHORT_ID_DIGITS + 1];
};

static void read_summary(void *ud, const char *line)
{
    read_json(&((struct checking *)ud)->summary, line);
}

static bool note_error(void *ud, const char *message)
{
    struct checking *checking = ud;
    checking->lacks_packs = checking->lacks_packs || str_prefix(message, "pack ");
    return false;
}

/* restic prints "snapshot ID of ...", and then what it "would" do to a damaged one. */
static void read_verdict(void *ud, const char *line)
{
    struct checking *checking = ud;
    if (sscanf(line, "snapshot %8[0-9a-f] of ", checking->current) == 1) {
        json_object_set_new(checking->intact, checking->current, json_true());
    } else if (str_prefix(line, "would save ") || str_prefix(line, "would delete ")) {
        json_object_del(checking->intact, checking->current);
    }
}

/* Takes the damaged data out of the index. Otherwise each new backup would refer to it instead of storing it again.
 * restic keeps what it can read, and first copies each damaged pack into its working directory. */
static int set_damage_aside(struct restic_session *session, const struct checking *checking, struct error *err)
{
    const json_t *packs = json_object_get(checking->summary, "broken_packs");
    const struct restic_mount copies = {helper__text(session->in, "copies"), "/work", true, -1};
    struct restic_run index = {.lock = RESTIC_EXCLUSIVE_LOCK};
    struct restic_run repair = {.lock = RESTIC_EXCLUSIVE_LOCK, .mounts = &copies, .mount_count = 1};
    if (json_array_size(packs) > REPAIRED_PACKS_MAX) {
        return error_set(err, STATUS_DATA_LOSS, "%zu pack files are damaged, too many for an automatic repair",
                         json_array_size(packs));
    }
    RESTIC_ADD(session, &index, "repair", "index", "--json");
    RESTIC_ADD(session, &repair, "repair", "packs", "--json");
    add_ids(session, &repair, packs, 0, REPAIRED_PACKS_MAX);
    if (json_array_size(packs) > 0 &&
        (dir_remove_all(copies.source, err) != STATUS_OK || dir_make(copies.source, 0700, err) != STATUS_OK ||
         restic__run(session, &repair, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool rebuilds =
        checking->lacks_packs || json_is_true(json_object_get(checking->summary, "suggest_repair_index"));
    return rebuilds ? restic__run(session, &index, err) : STATUS_OK;
}

static int find_intact(struct restic_session *session, struct checking *checking, struct error *err)
{
    /* Without the cache, which may still have what the repository has lost. */
    struct restic_run run = {.on_output = read_verdict, .ud = checking};
    RESTIC_ADD(session, &run, "repair", "snapshots", "--dry-run", "--cache-dir=/tmp");
    if (set_damage_aside(session, checking, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restic__run(session, &run, err);
}

/* Input: "subset" (of the data to read, as "PART/PARTS") and "copies" (a directory). Output: "has_errors" if restic
 * reports any, and "unrepaired" if there is damage of unknown extent. It takes no lock, so that backups continue; the
 * caller prevents a prune meanwhile. */
int helper__restic_check(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    struct checking checking = {0};
    struct restic_run run = {.on_output = read_summary, .on_error = note_error, .ud = &checking};
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    RESTIC_ADD(&session, &run, "check", "--json", "--cache-dir=/tmp", "--read-data-subset", helper__text(in, "subset"));
    if (restic__try(&session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (run.exit_code == 0) {
        if (dir_remove_all(helper__text(in, "copies"), err) != STATUS_OK) {
            return (int)err->code;
        }
        return send_snapshots(&session, NULL, err);
    }
    if (run.exit_code != RESTIC_EXIT_FAILED || run.errors == 0) {
        return restic__result(&run, err);
    }
    struct error failure = ERROR_INIT;
    json_object_set_new(out, "has_errors", json_true());
    checking.intact = json_object();
    if (find_intact(&session, &checking, &failure) != STATUS_OK) {
        json_object_clear(checking.intact);
        json_object_set_new(
            out, "unrepaired",
            json_sprintf("%s", utf8_valid(failure.text, strlen(failure.text)) ? failure.text : "restic has failed"));
    }
    return send_snapshots(&session, checking.intact, err);
}
