/* `restic-snapshots` and `restic-prune`. A list of snapshots has no limit, so it goes to the stream, as
 * lines with "id", "tags", "time" and "damaged". */
#include "restic.h"

#include "server/helpers/archive/commands.h"
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TEMPORARY_S_MAX = 24 * 3600 }; /* since the last write to such a file */

static void read_json(void *ud, const char *line)
{
    json_t *value = json_loads(line, 0, NULL);
    if (value != NULL) {
        *(json_t **)ud = value;
    }
}

/* restic leaves out the snapshots that it cannot read, and succeeds. They would then seem to be lost. */
int restic__send_snapshots(struct restic_session *session, const json_t *damaged, struct error *err)
{
    json_t *list = NULL, *one = NULL;
    struct restic_run run = {.needs_all = true, .on_output = read_json, .ud = &list};
    size_t i = 0;
    RESTIC_ADD(session, &run, "snapshots", "--json");
    if (damaged != NULL) {
        RESTIC_ADD(session, &run, RESTIC_FRESH_CACHE);
    }
    if (restic__run(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!json_is_array(list)) {
        return error_set(err, STATUS_INTERNAL, "restic has printed no list of snapshots");
    }
    json_array_foreach(list, i, one)
    {
        const char *id = helper__text(one, "id");
        const bool is_damaged =
            json_object_get(damaged, arena_strndup(&session->arena, id, RESTIC_SHORT_ID_DIGITS)) != NULL;
        restic__send(session, json_pack("{s:s, s:O?, s:s, s:b}", "id", id, "tags", json_object_get(one, "tags"), "time",
                                        helper__text(one, "time"), "damaged", is_damaged));
    }
    return STATUS_OK;
}

int helper__restic_snapshots(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    if (restic__open(in, &session, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restic__send_snapshots(&session, NULL, err);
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
