/* `restic-check`: verifies a repository, and repairs it only on evidence (docs/design/backups.md).
 *
 * restic reports a file that it cannot read like a damaged one, and its repairs discard both. A repair therefore
 * follows only a check in which every request has succeeded. The repair shares that check's cache, so it works on the
 * very index files that were checked, and it is stopped if one of its own requests fails. */
#include "restic.h"

#include "server/helpers/archive/commands.h"
#include <stdio.h>
#include <string.h>

enum {
    ID_DIGITS = 64,
    REPAIRED_PACKS_MAX = 64,   /* more suggest a fault of the connection or of this host; their copies need 1 GiB */
    FAILED_PACKS_MAX = 100000, /* whose causes are remembered; a further one counts as unreadable */
    CHECKS_MAX = 6,            /* each repair is followed by a check, which may lead to another kind of repair */
};

#define ALL_DATA "1/1"

/* What one run of `restic check` has found. */
struct findings {
    json_t *wrong_packs;  /* as keys: their bytes were read and are wrong, or the list shows a wrong size */
    json_t *absent_packs; /* as keys, shortened like those of faults: missing or short, so reading them must fail */
    json_t *failed_packs; /* the message for each pack that could not be read, by such a key */
    bool lacks_packs, has_wrong_index;
    bool lacks_blobs;         /* snapshots need data that the index does not list */
    bool has_wrong_trees;     /* a directory was read, but not understood */
    bool has_unindexed_packs; /* also those of running and failed backups */
    bool lacks_list;          /* then every file seems to be missing */
    bool has_wrong_snapshots;
    char unread[ERROR_TEXT_MAX]; /* the first request that has failed, or "" */
};

struct checking {
    struct restic_session session;
    struct findings found;
    bool has_errors;
    bool is_damaged; /* by evidence, whether or not a backup needs the data */
    bool has_read_all, has_rebuilt_index;
    json_t *damaged; /* the short IDs of snapshots, as keys */
    char snapshot[RESTIC_SHORT_ID_DIGITS + 1];
};

/* ---- one check ---- */

static bool ends_with(const char *message, const char *end)
{
    size_t length = strlen(message);
    while (length > 0 && message[length - 1] == '\n') {
        length--;
    }
    return length >= strlen(end) && strncmp(message + length - strlen(end), end, strlen(end)) == 0;
}

static bool note_fault(void *ud, const struct restic_fault *fault)
{
    struct findings *found = ud;
    char text[ERROR_TEXT_MAX];
    snprintf(text, sizeof text, "restic has failed to %s: %s", fault->action,
             utf8_valid(fault->cause, strlen(fault->cause)) ? fault->cause : "the cause is not UTF-8");
    found->lacks_list = found->lacks_list || fault->is_list;
    if (*fault->pack != '\0' && json_object_size(found->failed_packs) < FAILED_PACKS_MAX) {
        json_object_set_new(found->failed_packs, fault->pack, json_string(text));
    } else if (*found->unread == '\0') {
        memcpy(found->unread, text, sizeof text);
    }
    return false;
}

/* `message` is "pack ID: ..." about the list of files, or "pack ID contains ..." about their bytes. */
static bool note_pack(struct findings *found, const char *message)
{
    char id[ID_DIGITS + 1];
    int end = 0;
    if (sscanf(message, "pack %64[0-9a-f]%n", id, &end) != 1 || strlen(id) != ID_DIGITS) {
        return false;
    }
    const char *rest = message + end;
    const bool is_missing = str_prefix(rest, ": does not exist"), is_short = str_prefix(rest, ": unexpected file size");
    const bool is_wrong = str_prefix(rest, " contains ") && strstr(rest, "partial download error") == NULL;
    const bool contradicts = str_prefix(rest, " has different data in indexes");
    if (is_short || is_wrong || contradicts) {
        json_object_set_new(found->wrong_packs, id, json_true());
    }
    if (is_missing || is_short) {
        id[RESTIC_FAULT_ID_DIGITS] = '\0';
        json_object_set_new(found->absent_packs, id, json_true());
    }
    found->lacks_packs = found->lacks_packs || is_missing;
    return is_missing || is_short || is_wrong || contradicts;
}

/* Returns true for the errors that are understood. Any other one keeps the verification from succeeding. */
static bool note_error(void *ud, const char *message)
{
    struct findings *found = ud;
    const bool has_wrong_hash = ends_with(message, "invalid data returned");
    if (str_prefix(message, "  ")) { /* below "error for tree ID:" */
        const bool lacks = ends_with(message, "not found in index") || ends_with(message, "not found in repository");
        found->lacks_blobs = found->lacks_blobs || lacks;
        found->has_wrong_trees = found->has_wrong_trees || !lacks;
        return true;
    }
    if (has_wrong_hash && str_prefix(message, "error: error loading index ")) {
        found->has_wrong_index = true;
        return true;
    }
    if (has_wrong_hash &&
        (str_prefix(message, "error: failed to load snapshot ") || str_prefix(message, "snapshot error "))) {
        found->has_wrong_snapshots = true;
        return true;
    }
    const bool is_advice = *message == '\n' || str_prefix(message, "restic repair ") || str_prefix(message, "Damaged ");
    return is_advice || note_pack(found, message) || str_prefix(message, "error for tree ") ||
           str_prefix(message, "check successful on second attempt");
}

static void read_summary(void *ud, const char *line)
{
    struct findings *found = ud;
    json_t *summary = json_loads(line, 0, NULL);
    found->has_unindexed_packs = found->has_unindexed_packs || json_is_true(json_object_get(summary, "suggest_prune"));
    json_decref(summary);
}

static void reset_findings(struct findings *found)
{
    json_decref(found->wrong_packs);
    json_decref(found->absent_packs);
    json_decref(found->failed_packs);
    *found =
        (struct findings){.wrong_packs = json_object(), .absent_packs = json_object(), .failed_packs = json_object()};
}

/* Returns the first request whose failure is not explained by a missing or short file, or NULL. */
static const char *find_unread(const struct findings *found)
{
    const char *pack = NULL;
    json_t *text = NULL;
    if (*found->unread != '\0') {
        return found->unread;
    }
    json_object_foreach(found->failed_packs, pack, text)
    {
        if (json_object_get(found->absent_packs, pack) == NULL) {
            return json_string_value(text);
        }
    }
    return NULL;
}

static bool has_repairable_damage(const struct findings *found)
{
    return json_object_size(found->wrong_packs) > 0 || (found->lacks_packs && !found->lacks_list) ||
           found->has_wrong_index;
}

/* Checks the structure, and reads this part of the data unless it is NULL. Fails unless all of that could be read. */
static int check_once(struct checking *in, const char *subset, struct restic_run *run, struct error *err)
{
    struct findings *found = &in->found;
    reset_findings(found);
    *run = (struct restic_run){.on_output = read_summary, .on_error = note_error, .on_fault = note_fault, .ud = found};
    RESTIC_ADD(&in->session, run, "check", "--json", "--with-cache", RESTIC_FRESH_CACHE);
    if (subset != NULL) {
        RESTIC_ADD(&in->session, run, "--read-data-subset", subset);
    }
    const int status = restic__try(&in->session, run, err);
    in->is_damaged = in->is_damaged || has_repairable_damage(found);
    if (status != STATUS_OK) {
        return status;
    }
    const char *unread = find_unread(found);
    if (unread != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", unread);
    }
    const bool has_findings =
        has_repairable_damage(found) || found->lacks_blobs || found->has_wrong_trees || found->has_wrong_snapshots;
    if (run->exit_code != RESTIC_EXIT_FAILED || (!has_findings && run->errors > 0) ||
        strstr(run->last_message, "repository contains errors") == NULL) {
        return restic__result(run, err);
    }
    in->has_errors = true;
    return STATUS_OK;
}

/* ---- repairs ---- */

static bool is_of_absent_pack(void *ud, const struct restic_fault *fault)
{
    const struct findings *found = ud;
    return json_object_get(found->absent_packs, fault->pack) != NULL;
}

/* Takes the damaged data out of the index. Otherwise each new backup would refer to it instead of storing it again.
 * restic keeps what it can read, and first copies each damaged pack into its working directory. */
static int repair_packs(struct checking *in, struct error *err)
{
    struct restic_session *session = &in->session;
    const size_t count = json_object_size(in->found.wrong_packs);
    const struct restic_mount copies = {helper__text(session->in, "copies"), "/work", true, -1};
    struct restic_run run = {.lock = RESTIC_EXCLUSIVE_LOCK,
                             .mounts = &copies,
                             .mount_count = 1,
                             .needs_all = true,
                             .on_fault = is_of_absent_pack,
                             .ud = &in->found};
    const char *id = NULL;
    json_t *unused = NULL;
    if (count > REPAIRED_PACKS_MAX) {
        return error_set(err, STATUS_DATA_LOSS, "%zu pack files are damaged, too many for an automatic repair", count);
    }
    RESTIC_ADD(session, &run, "repair", "packs", "--json", RESTIC_FRESH_CACHE, "--");
    json_object_foreach(in->found.wrong_packs, id, unused)
    {
        RESTIC_ADD(session, &run, id);
    }
    if (dir_remove_all(copies.source, err) != STATUS_OK || dir_make(copies.source, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restic__run(session, &run, err);
}

/* Drops missing packs and damaged index files, and adds the packs that no index file lists. */
static int rebuild_index(struct checking *in, struct error *err)
{
    struct restic_run run = {.lock = RESTIC_EXCLUSIVE_LOCK, .needs_all = true};
    RESTIC_ADD(&in->session, &run, "repair", "index", "--json", RESTIC_FRESH_CACHE);
    in->has_rebuilt_index = true;
    return restic__run(&in->session, &run, err);
}

/* Sets *again if another check is needed, and *subset to the data that it must read. */
static int repair(struct checking *in, bool *again, const char **subset, struct error *err)
{
    const struct findings *found = &in->found;
    const bool may_recover = found->lacks_blobs && found->has_unindexed_packs && !in->has_rebuilt_index;
    const bool rebuilds = found->lacks_packs || found->has_wrong_index || may_recover;
    const bool salvages = json_object_size(found->wrong_packs) > 0;
    if ((salvages && repair_packs(in, err) != STATUS_OK) || (rebuilds && rebuild_index(in, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* No check has read the packs that have just entered the index. Only reading a tree's pack names that pack. */
    const bool has_new_packs = rebuilds && (found->has_unindexed_packs || found->has_wrong_index);
    const bool seeks_pack = !salvages && !rebuilds && found->has_wrong_trees && !in->has_read_all;
    *subset = has_new_packs || seeks_pack ? ALL_DATA : NULL;
    *again = salvages || rebuilds || seeks_pack;
    return STATUS_OK;
}

/* ---- the snapshots ---- */

/* restic prints "snapshot ID of ...", and then what it "would" do to a damaged one. */
static void read_verdict(void *ud, const char *line)
{
    struct checking *in = ud;
    if (sscanf(line, "snapshot %8[0-9a-f] of ", in->snapshot) != 1 &&
        (str_prefix(line, "would save ") || str_prefix(line, "would delete "))) {
        json_object_set_new(in->damaged, in->snapshot, json_true());
    }
}

static int find_damaged_snapshots(struct checking *in, struct error *err)
{
    struct restic_run run = {.needs_all = true, .on_output = read_verdict, .ud = in};
    RESTIC_ADD(&in->session, &run, "repair", "snapshots", "--dry-run", RESTIC_FRESH_CACHE);
    return restic__run(&in->session, &run, err);
}

static int check_and_repair(struct checking *in, struct error *err)
{
    const char *subset = helper__text(in->session.in, "subset");
    struct restic_run run = {0};
    bool again = true;
    for (unsigned checks = 0; again; checks++) {
        if (checks == CHECKS_MAX) {
            return error_set(err, STATUS_DATA_LOSS, "restic finds new damage after each repair");
        }
        in->has_read_all = in->has_read_all || str_eq(subset, ALL_DATA);
        if (check_once(in, subset, &run, err) != STATUS_OK || repair(in, &again, &subset, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (run.errors > 0) {
        return restic__result(&run, err);
    }
    if (run.exit_code != 0) {
        return find_damaged_snapshots(in, err);
    }
    return in->has_errors ? STATUS_OK : dir_remove_all(helper__text(in->session.in, "copies"), err);
}

/* Input: "subset" (of the data to read, as "PART/PARTS") and "copies" (a directory). Sends the snapshots, each with
 * "damaged". Output: "has_errors" if the storage has damaged or lost files. If that is certain but the affected
 * snapshots are unknown, "unrepaired" has the reason, and the snapshots do not count. Fails if nothing is certain.
 * A check takes no lock, so that backups continue; the caller prevents a prune meanwhile. */
int helper__restic_check(const json_t *in, json_t *out, struct error *err)
{
    struct checking checking = {.damaged = json_object()};
    struct error failure = ERROR_INIT;
    if (restic__open(in, &checking.session, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = check_and_repair(&checking, &failure);
    if (status == STATUS_OK) {
        status = restic__send_snapshots(&checking.session, checking.damaged, &failure);
    }
    json_object_set_new(out, "has_errors", json_boolean(checking.has_errors || checking.is_damaged));
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (!checking.is_damaged || status == STATUS_CANCELLED) {
        *err = failure;
        return status;
    }
    const bool is_text = utf8_valid(failure.text, strlen(failure.text));
    json_object_set_new(out, "unrepaired", json_string(is_text ? failure.text : "restic has failed"));
    return STATUS_OK;
}
