/* The rules for adding and changing a backup target, which all clients share. See target.h. */
#include "target.h"

#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/etag.h"
#include "server/core/base/keys.h"
#include "server/core/base/mask.h"
#include "server/model/backups/encryption_keys.h"
#include "server/model/keys/server_keys.h"
#include "server/model/keys/spelling.h"
#include "server/services/config/retry.h"
#include "server/services/volumes/admission.h"
#include "target_checks.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <string.h>

enum { KEY_BYTES = 32 };

typedef Covey__V1__BackupTargetReport Report;

struct draft { /* a target that is being added, changed or tested */
    const char *name;
    struct arena *arena;
    struct settings keys;
    const char *retired_keys;   /* that decrypt too; may be NULL */
    const char *forgotten_keys; /* see struct target_update */
    bool unmarked;
    struct bucket bucket;
    struct target_probe probe;
    Report *report;
};

static struct draft draft_begin(struct rpc_call *call, const char *name)
{
    struct draft draft = {
        .name = name, .arena = rpc_arena(call), .report = arena_alloc(rpc_arena(call), sizeof(Report))};
    covey__v1__backup_target_report__init(draft.report);
    return draft;
}

static void add_note(struct draft *draft, const char *text)
{
    Report *report = draft->report;
    for (size_t i = 0; i < report->n_notes; i++) {
        if (str_eq(report->notes[i], text)) {
            return;
        }
    }
    report->notes = arena_grow(draft->arena, report->notes, report->n_notes, sizeof text);
    report->notes[report->n_notes++] = (char *)text;
}

/* ---- the keys ---- */

static int hint_field(const char *given, struct error *err)
{
    static const char prefix[] = "backups.target.*.";
    const char *best = NULL;
    size_t best_distance = HINT_DISTANCE_MAX + 1;
    for (size_t i = 0; i < server_keys.count; i++) {
        const char *name = server_keys.keys[i].name;
        const size_t distance = str_prefix(name, prefix) ? edit_distance(given, name + strlen(prefix)) : SIZE_MAX;
        if (distance < best_distance) {
            best = name + strlen(prefix);
            best_distance = distance;
        }
    }
    return best != NULL ? error_hint(err, "did you mean \"%s\"?", best) : (int)err->code;
}

static int apply_key(struct draft *draft, const struct settings *before, const struct setting *given, struct error *err)
{
    const char *name = target_key(draft->name, given->key, draft->arena), *old = settings_get(before, given->key);
    const struct config_key *key = strchr(given->key, '.') == NULL ? config_key_find(name) : NULL;
    if (key == NULL) {
        error_because(err, CAUSE_UNKNOWN_KEY, STATUS_INVALID_ARGUMENT, "Unknown key \"%.64s\" of a backup target",
                      given->key);
        return hint_field(given->key, err);
    }
    const char *value = spelling_normalize(&server_keys, name, given->value, draft->arena);
    struct error reason = ERROR_INIT;
    if (str_eq(value, TARGET_HIDDEN) && server_key_is_secret(key->name)) {
        if (old == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s: give the secret itself, not " TARGET_HIDDEN,
                             given->key);
        }
        value = old;
    } else if (!str_eq(value, old) && config_key_check(key, value, &reason) != STATUS_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for %s: %s", name, reason.text);
    }
    settings_set(&draft->keys, given->key, value, draft->arena);
    return STATUS_OK;
}

static int apply_keys(struct draft *draft, const struct settings *before, void *entries, size_t count,
                      struct error *err)
{
    struct settings given = {0};
    if (settings_check_count(count, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    changes_from_map(&given, entries, count, draft->arena);
    for (size_t i = 0; i < given.count; i++) {
        if (apply_key(draft, before, &given.items[i], err) != STATUS_OK) {
            return error_field(err, "config.%s", given.items[i].key);
        }
    }
    static const char *const of_s3[] = {"url", "bucket", "access_key", "secret_key"};
    for (size_t i = 0; i < countof(of_s3) && settings_get(&draft->keys, "directory") == NULL; i++) {
        if (settings_get(&draft->keys, of_s3[i]) == NULL) {
            return error_set(
                err, STATUS_INVALID_ARGUMENT,
                "Missing %s; a backup target needs either a directory, or url, bucket, access_key and secret_key",
                of_s3[i]);
        }
    }
    return STATUS_OK;
}

static int build_bucket(struct draft *draft, struct error *err)
{
    if (bucket_of_settings(draft->name, &draft->keys, draft->arena, &draft->bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    bucket_add_keys(&draft->bucket, draft->retired_keys, draft->arena);
    draft->bucket.unmarked = draft->unmarked;
    draft->report->format = (char *)backup_format_name(draft->bucket.format);
    return STATUS_OK;
}

static int store(struct rpc_call *call, struct draft *draft, const struct settings *before, struct error *err)
{
    const char *region = draft->probe.region;
    if (region != NULL && !str_eq(region, draft->bucket.region)) { /* restic would not follow the server's advice */
        settings_set(&draft->keys, "region", region, draft->arena);
        add_note(draft, arena_printf(draft->arena, "The region is %s, as the S3 server requests.", region));
    }
    if (build_bucket(draft, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (draft->unmarked &&
        bucket_run("directory-mark", bucket_command(&draft->bucket, "", draft->arena), NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct target_update update = {
        .name = draft->name, .before = *before, .after = draft->keys, .forgotten_keys = draft->forgotten_keys};
    return target_store(call, &update, err);
}

/* ---- the members ---- */

/* `format` is the one that the target has or may get. */
static int test_members(struct draft *draft, const char *format, struct error *err)
{
    if (build_bucket(draft, err) != STATUS_OK) {
        return (int)err->code;
    }
    draft->probe = target_probe_members(&draft->bucket, &draft->keys, str_eq(format, "restic"), draft->arena);
    draft->report->members = arena_alloc(draft->arena, (draft->probe.count + 1) * sizeof(void *));
    for (size_t i = 0; i < draft->probe.count; i++) {
        const struct member_probe *member = &draft->probe.members[i];
        Covey__V1__BackupTargetMember *shown = arena_alloc(draft->arena, sizeof *shown);
        covey__v1__backup_target_member__init(shown);
        shown->name = (char *)member->name;
        shown->problem = member->result->problem;
        shown->restic = member->result->restic_version;
        if (str_empty(shown->problem) && draft->bucket.format == BACKUP_FORMAT_RESTIC) {
            shown->problem = member->result->restic_problem;
        }
        draft->report->members[draft->report->n_members++] = shown;
        if (!str_empty(member->result->warning)) {
            add_note(draft, member->result->warning);
        }
        if (member->offline) {
            add_note(draft, arena_printf(draft->arena,
                                         "%s is offline, so it has not tested the target. When it is back, run: covey "
                                         "backup target test %s",
                                         member->name, draft->name));
        }
    }
    return STATUS_OK;
}

/* Returns "On node2 and 3 more: PROBLEM" about restic or about the storage, or NULL if no member has a problem. */
static const char *find_problem(const struct draft *draft, bool of_restic)
{
    const char *name = NULL, *first = NULL;
    size_t more = 0;
    for (size_t i = 0; i < draft->probe.count; i++) {
        const struct member_probe *member = &draft->probe.members[i];
        if (member->offline) {
            continue;
        }
        const char *problem = of_restic ? member->result->restic_problem : member->result->problem;
        more += !str_empty(problem) && first != NULL;
        if (!str_empty(problem) && first == NULL) {
            name = member->name;
            first = problem;
        }
    }
    if (first == NULL || *name == '\0') {
        return first;
    }
    return more > 0 ? arena_printf(draft->arena, "On %s and %zu more: %s", name, more, first)
                    : arena_printf(draft->arena, "On %s: %s", name, first);
}

/* `problem` may be NULL. With `force`, it becomes a note. */
static int refuse(struct draft *draft, const char *problem, bool force, struct error *err)
{
    if (problem != NULL && force) {
        add_note(draft, problem);
    }
    return problem == NULL || force ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "%s", problem);
}

static bool any_member_passes(const struct draft *draft)
{
    for (size_t i = 0; i < draft->probe.count; i++) {
        if (!draft->probe.members[i].offline && str_empty(draft->probe.members[i].result->problem)) {
            return true;
        }
    }
    return false;
}

/* Even with `force`, a new target is read, and a new directory is marked. */
static int check_members(struct draft *draft, bool is_new, bool force, struct error *err)
{
    const char *problem = find_problem(draft, false);
    if (problem == NULL || refuse(draft, arena_printf(draft->arena, "The test of the target failed. %s", problem),
                                  force, err) == STATUS_OK) {
        return STATUS_OK;
    }
    if ((!is_new && !draft->unmarked) || any_member_passes(draft)) {
        return error_offer(err, OPTION_SAVE_UNTESTED, "{} saves the target anyway");
    }
    return (int)err->code;
}

/* Returns why the target cannot have the format restic, or NULL. */
static const char *restic_problem(const struct draft *draft)
{
    const char *url = settings_get(&draft->keys, "url"), *path = url != NULL ? strchr(strchr(url, '/') + 2, '/') : NULL;
    if (path != NULL && path[1] != '\0') {
        return "Incremental backups need a url without a path.";
    }
    const char *problem = find_problem(draft, true);
    return problem != NULL ? arena_printf(draft->arena, "Incremental backups need restic on every member. %s", problem)
                           : NULL;
}

static int check_restic(struct draft *draft, bool force, struct error *err)
{
    return refuse(draft, str_eq(settings_get(&draft->keys, "format"), "restic") ? restic_problem(draft) : NULL, force,
                  err);
}

/* ---- the backups that exist ---- */

static int inspect(struct draft *draft, struct target_content *out, struct error *err)
{
    if (target_inspect(&draft->bucket, draft->arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    draft->report->backups = out->backups;
    draft->report->needs_key = out->key == KEY_IS_MISSING;
    return STATUS_OK;
}

static const char *key_problem(enum key_fit fit)
{
    static const char *const problems[] = {
        [KEY_IS_MISSING] = "The target has encrypted backups: give their encryption_key, or choose another path",
        [KEY_IS_WRONG] = "This encryption_key does not open the target's backups: give theirs, or choose another path",
        [KEY_IS_UNUSED] = "With an encryption_key, the target's unencrypted backups could not be restored: set "
                          "encryption_key=" ENCRYPTION_NONE ", or choose another path",
    };
    return problems[fit];
}

/* ---- adding ---- */

static const char *choose_format(struct draft *draft, const struct target_content *content)
{
    if (!content->is_empty) {
        return backup_format_name(content->format);
    }
    if (str_eq(settings_get(&draft->keys, "encryption_key"), ENCRYPTION_NONE)) {
        return "archive";
    }
    const char *problem = restic_problem(draft);
    if (problem != NULL) {
        add_note(draft, problem);
        add_note(
            draft,
            arena_printf(draft->arena,
                         "Each backup is a complete archive until you run: covey backup target edit %s format=restic",
                         draft->name));
    }
    return problem != NULL ? "archive" : "restic";
}

/* A target that is added again gets the key that it had at its removal, if the retired keys open its backups. */
static int try_retired_keys(struct draft *draft, struct target_content *content, struct error *err)
{
    const char *retired = bucket_retired_keys(draft->name, draft->arena);
    struct bucket former = draft->bucket;
    struct target_content opened;
    if (content->key != KEY_IS_MISSING || settings_get(&draft->keys, "encryption_key") != NULL || *retired == '\0') {
        return STATUS_OK;
    }
    bucket_add_keys(&former, retired, draft->arena);
    if (target_inspect(&former, draft->arena, &opened, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (opened.key == KEY_FITS) {
        settings_set(&draft->keys, "encryption_key", arena_strndup(draft->arena, retired, strcspn(retired, ",")),
                     draft->arena);
        draft->report->needs_key = false;
        *content = opened;
    }
    return STATUS_OK;
}

/* Sets the format and the encryption key. */
static int complete_keys(struct draft *draft, const char *format, const Covey__V1__CreateBackupTargetRequest *request,
                         struct error *err)
{
    struct target_content content;
    if (inspect(draft, &content, err) != STATUS_OK || try_retired_keys(draft, &content, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_set(&draft->keys, "format", format != NULL ? format : choose_format(draft, &content), draft->arena);
    /* Not even `force` accepts a missing key, because new backups would be unencrypted. */
    const bool needs_key = content.key == KEY_IS_MISSING;
    if (refuse(draft, key_problem(content.key), needs_key ? request->dry_run : request->force, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (settings_get(&draft->keys, "encryption_key") != NULL || needs_key) {
        return STATUS_OK;
    }
    if (!content.is_empty) {
        return error_invalid(err, "config.encryption_key",
                             "The target's backups are not encrypted: set encryption_key=" ENCRYPTION_NONE
                             " to go on without encryption, or choose another path");
    }
    char key[2 * KEY_BYTES + 1];
    random_hex(key, KEY_BYTES);
    settings_set(&draft->keys, "encryption_key", key, draft->arena);
    draft->report->encryption_key = arena_strdup(draft->arena, request->dry_run ? "" : key);
    return STATUS_OK;
}

static bool gives_key(const Covey__V1__CreateBackupTargetRequest *request)
{
    for (size_t i = 0; i < request->n_config; i++) {
        if (str_eq(request->config[i]->key, "encryption_key") && !str_empty(request->config[i]->value)) {
            return true;
        }
    }
    return false;
}

/* For a retry. A key is generated only for a target without backups; any other key was given, or had been retired. */
static bool has_generated_key(const struct draft *draft, const Covey__V1__CreateBackupTargetRequest *request)
{
    const struct settings stored = bucket_settings(draft->name, draft->arena);
    struct bucket bucket;
    struct target_content content;
    struct error unknown = ERROR_INIT;
    return !gives_key(request) &&
           (bucket_of_settings(draft->name, &stored, draft->arena, &bucket, &unknown) != STATUS_OK ||
            target_inspect(&bucket, draft->arena, &content, &unknown) != STATUS_OK || content.is_empty);
}

/* An earlier attempt with the same request ID may have stored the target, with another key than this one generated. */
static Report *report_stored(struct draft *draft, bool is_generated)
{
    const struct settings stored = bucket_settings(draft->name, draft->arena);
    const char *format = settings_get(&stored, "format"), *key = settings_get(&stored, "encryption_key");
    if (format != NULL) {
        draft->report->format = (char *)format;
    }
    if (*encryption_keys_of(key) != '\0' && is_generated) {
        draft->report->encryption_key = (char *)key;
    }
    return draft->report;
}

int create_backup_target(struct rpc_call *call, const Covey__V1__CreateBackupTargetRequest *request, Report **response,
                         struct error *err, void *ud)
{
    const struct settings none = {0};
    struct draft draft = draft_begin(call, request->name);
    if (bucket_name_check(request->name, err) != STATUS_OK) {
        error_field(err, "name");
        return error_prefix(err, "Invalid target name");
    }
    if (bucket_settings(request->name, draft.arena).count > 0) {
        error_set(err, STATUS_ALREADY_EXISTS, "A backup target with the name \"%s\" already exists", request->name);
        if (request->dry_run) {
            return STATUS_ALREADY_EXISTS;
        }
        if (config_accept_retry(call, err) != STATUS_OK) {
            return (int)err->code;
        }
        *response = report_stored(&draft, has_generated_key(&draft, request));
        return STATUS_OK;
    }
    if (apply_keys(&draft, &none, request->config, request->n_config, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *format = settings_get(&draft.keys, "format");
    settings_set(&draft.keys, "format", NULL, draft.arena); /* restic would need the key already */
    draft.unmarked = settings_get(&draft.keys, "directory") != NULL;
    if (test_members(&draft, format != NULL ? format : "restic", err) != STATUS_OK ||
        check_members(&draft, true, request->force, err) != STATUS_OK ||
        complete_keys(&draft, format, request, err) != STATUS_OK ||
        check_restic(&draft, request->force, err) != STATUS_OK) {
        return (int)err->code;
    }
    draft.report->format = (char *)settings_get(&draft.keys, "format");
    if (!request->dry_run && store(call, &draft, &none, err) != STATUS_OK &&
        (err->cause != CAUSE_CONFLICT || config_accept_retry(call, err) != STATUS_OK)) {
        return (int)err->code;
    }
    *response = request->dry_run ? draft.report : report_stored(&draft, !str_empty(draft.report->encryption_key));
    return STATUS_OK;
}

/* ---- changing ---- */

static bool any_differs(const struct settings *before, const struct settings *after, const char *fields)
{
    char field[WORD_BYTES_MAX];
    while (words_next(&fields, field)) {
        if (!str_eq(settings_get(before, field), settings_get(after, field))) {
            return true;
        }
    }
    return false;
}

/* The backups at the former location count, because a new one may be empty. */
static int forget_keys(struct draft *draft, const struct settings *before, const char *retired, struct error *err)
{
    struct bucket bucket;
    const char *backup = NULL;
    if (*retired == '\0') {
        return STATUS_OK;
    }
    if (bucket_of_settings(draft->name, before, draft->arena, &bucket, err) != STATUS_OK ||
        target_find_unopened(&bucket, retired, draft->arena, &backup, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (backup != NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The backup %s needs a retired key", backup);
        return error_hint(err, "delete the backups from before the change of the key, or wait until they have expired");
    }
    draft->forgotten_keys = retired;
    return STATUS_OK;
}

static int check_change(struct draft *draft, const struct settings *before, struct error *err)
{
    struct target_content content;
    if (test_members(draft, settings_get(&draft->keys, "format"), err) != STATUS_OK ||
        check_members(draft, false, false, err) != STATUS_OK || check_restic(draft, false, err) != STATUS_OK ||
        inspect(draft, &content, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_moved = any_differs(before, &draft->keys, "url bucket addressing directory path");
    if (has_moved && content.is_empty) {
        add_note(draft, "The new location has no backups. The earlier ones stay where they are.");
    }
    return refuse(draft, key_problem(content.key), false, err);
}

/* `err` has the refusal. The first attempt's report is not stored, so a retry gets an empty one. */
static int accept_retry(struct rpc_call *call, const char *name, Report **response, struct error *err)
{
    if (config_accept_retry(call, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = draft_begin(call, name).report;
    return STATUS_OK;
}

/* The location of a removed target is unknown, so nothing can tell whether its backups need the keys. */
static int forget_keys_of_removed(struct rpc_call *call, const Covey__V1__UpdateBackupTargetRequest *request,
                                  const char *retired, struct error *err)
{
    if (request->force) {
        return target_store(call, &(struct target_update){.name = request->name, .forgotten_keys = retired}, err);
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "Backup target \"%.64s\" was removed, and its backups may need the keys",
              request->name);
    return error_offer(err, OPTION_FORGET_KEYS, "if you need none of those backups, add {}");
}

int update_backup_target(struct rpc_call *call, const Covey__V1__UpdateBackupTargetRequest *request, Report **response,
                         struct error *err, void *ud)
{
    static const char tested[] =
        "url bucket directory path region access_key secret_key session_token ca_cert format encryption_key";
    struct draft draft = draft_begin(call, request->name);
    struct settings before;
    const char *retired = bucket_retired_keys(request->name, draft.arena);
    if (request->forget_retired_keys && request->n_config == 0 && *retired != '\0' &&
        bucket_settings(request->name, draft.arena).count == 0) {
        *response = draft.report;
        return forget_keys_of_removed(call, request, retired, err);
    }
    if (target_find(request->name, draft.arena, &before, err) != STATUS_OK ||
        etag_check(request->if_match, target_etag(&before, draft.arena), err) != STATUS_OK) {
        return accept_retry(call, request->name, response, err);
    }
    draft.retired_keys = encryption_keys_join(settings_get(&before, "encryption_key"), retired, draft.arena);
    if (request->update_mask != NULL) {
        settings_overlay(&draft.keys, &before, draft.arena);
    }
    if (apply_keys(&draft, &before, request->config, mask_has(request->update_mask, "config") ? request->n_config : 0,
                   err) != STATUS_OK ||
        build_bucket(&draft, err) != STATUS_OK ||
        (request->forget_retired_keys && forget_keys(&draft, &before, retired, err) != STATUS_OK)) {
        return (int)err->code;
    }
    /* Another spelling of the same directory must not mark the mount point of a missing mount. */
    const char *old = settings_get(&before, "directory"), *directory = draft.bucket.directory;
    draft.unmarked =
        !str_empty(directory) && !str_eq(old, directory) && !str_eq(old, arena_printf(draft.arena, "%s/", directory));
    if (!request->force && any_differs(&before, &draft.keys, tested) &&
        check_change(&draft, &before, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (store(call, &draft, &before, err) != STATUS_OK) {
        if (err->cause != CAUSE_CONFLICT) {
            return (int)err->code;
        }
        if (!str_empty(request->if_match)) { /* a retry could not match */
            err->cause = CAUSE_ETAG;
        }
        return accept_retry(call, request->name, response, err); /* the other writer may be the first attempt */
    }
    *response = draft.report;
    return STATUS_OK;
}

int test_backup_target(struct rpc_call *call, const Covey__V1__GetBackupTargetRequest *request, Report **response,
                       struct error *err, void *ud)
{
    struct draft draft = draft_begin(call, request->name);
    struct target_content content = {0};
    draft.retired_keys = bucket_retired_keys(request->name, draft.arena);
    if (target_find(request->name, draft.arena, &draft.keys, err) != STATUS_OK ||
        test_members(&draft, settings_get(&draft.keys, "format"), err) != STATUS_OK) {
        return (int)err->code;
    }
    target_checks_take_test(request->name, &draft.probe);
    if (find_problem(&draft, false) == NULL && inspect(&draft, &content, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (refuse(&draft, key_problem(content.key), false, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = draft.report;
    return STATUS_OK;
}
