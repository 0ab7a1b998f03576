/* See admission_audit.h. An audit reads all objects once and writes only the warnings that differ from the stored ones,
 * so an idle cluster stays without writes. */
#include "admission_audit.h"

#include "by_type.h"
#include "nics.h"
#include "proto/core/url.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/quota.h"
#include "server/core/base/stored_names.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/instances/policy/restricted.h"
#include "server/services/instances/read/missing_volume.h"
#include "server/services/networks/addresses/subnet_change.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include <stdatomic.h>
#include <string.h>

enum {
    AUDIT_ROUNDS = 2,         /* after a noted change: the first audit may come before its commit */
    AUDIT_WRITES_MAX = 256,   /* warnings in one transaction */
    AUDIT_REPEAT_MS = 600000, /* while there are warnings: deletions and renames are not noted */
};

static atomic_int rounds_due;
static atomic_bool has_warnings;

struct advised_object {
    const char *url;
    Advice *advice;
};

struct audit {
    struct arena arena;
    struct settings found;    /* URL → message */
    struct settings projects; /* URL → project */

    struct settings stored;         /* URL → message, of warnings that are not resolved */
    struct warning *writes;         /* a message raises, NULL resolves */
    struct advised_object *advised; /* instances and profiles */
    size_t write_count, written, advised_count;
};

/* ---- the rules, applied as if every value were new ---- */

static int check_values(const struct restricted_subject *subject, const struct spec *own, const struct spec *expanded,
                        struct error *err)
{
    static const struct spec none;
    if (config_check(&own->config, subject->profile, err) != STATUS_OK ||
        device_set_check(&own->devices, false, err) != STATUS_OK ||
        config_check_new(&none.config, &expanded->config, err) != STATUS_OK ||
        device_set_supported(NULL, &expanded->devices, err) != STATUS_OK ||
        restricted_check(subject, NULL, expanded, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restricted_check_new(subject, subject->rules, &none, expanded, err);
}

static int check_instance(struct sql *sql, const struct instance *instance, struct arena *arena, struct error *err)
{
    struct restrictions rules;
    const struct restricted_subject subject = {
        .name = instance->name, .project = instance->project, .type = instance->type, .rules = &rules};
    if (restrictions_load(sql, instance->project_id, &rules, arena, err) != STATUS_OK ||
        check_values(&subject, &instance->own, &instance->expanded, err) != STATUS_OK ||
        subnet_change_check(sql, instance->project_id, &instance->expanded.devices, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance->phase == PHASE_CREATED && settings_get(&instance->own.config, OCI_INSTANCE_KEY) == NULL &&
        admission_refuse_application_options(&instance->own.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    return quota_check_instance_limits(sql, instance->project_id, instance->name, instance->type, &instance->expanded,
                                       err);
}

/* Checks the keys that override server keys (such as compression settings), the sizes of disks, and the totals. */
static int check_project(struct sql *sql, int64_t project, struct error *err)
{
    int status = STATUS_OK;
    struct sql_stmt *s =
        sql_query(sql, "SELECT key, value FROM projects_config WHERE project_id = ?1 ORDER BY key", "i", project);
    while (status == STATUS_OK && sql_next(s)) {
        const char *key = sql_text(s, 0);
        if ((str_prefix(key, "images.") || str_prefix(key, "backups.")) && config_key_find(key) != NULL &&
            config_key_check(config_key_find(key), sql_text(s, 1), err) != STATUS_OK) {
            status = error_prefix(err, "Invalid project configuration key \"%s\" value", key);
        }
    }
    const int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    if (status != STATUS_OK || done != STATUS_OK || stored_names_audit(sql, project, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t limit = 0, used = 0;
    if (quota_limit(sql, project, QUOTA_DISK, &limit, err) != STATUS_OK ||
        (limit != QUOTA_NONE && quota_used(sql, project, QUOTA_DISK, true, &used, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return quota_check(sql, project, NULL, err);
}

void admission_audit_request(void)
{
    atomic_store(&rounds_due, AUDIT_ROUNDS);
}

void admission_audit_note(struct sql *sql, const struct instance *inherits, struct arena *arena)
{
    struct error refusal = ERROR_INIT;
    if (atomic_load(&has_warnings) ||
        (inherits != NULL && check_instance(sql, inherits, arena, &refusal) != STATUS_OK)) {
        admission_audit_request();
    }
}

/* ---- reading ---- */

static void add_finding(struct audit *audit, const char *url, const char *project, const struct error *refusal)
{
    settings_set(&audit->found, url, refusal->text, &audit->arena);
    settings_set(&audit->projects, url, project, &audit->arena);
}

/* Returns a key that is invalid whatever the other keys are, or NULL. A key that a shell would need quoted, or that
 * covey maintains, is not returned. */
static const char *find_invalid_key(const struct settings *config, bool profile)
{
    static const struct settings none;
    for (size_t i = 0; i < config->count; i++) {
        const struct settings one = {.items = &config->items[i], .count = 1};
        const char *key = config->items[i].key;
        const bool is_plain = key[strspn(key, "abcdefghijklmnopqrstuvwxyz0123456789._")] == '\0';
        struct error refusal = ERROR_INIT;
        if (is_plain && !str_prefix(key, "volatile.") &&
            (config_check(&one, profile, &refusal) != STATUS_OK ||
             config_check_new(&none, &one, &refusal) != STATUS_OK)) {
            return key;
        }
    }
    return NULL;
}

static Advice *advise_correction(const struct restricted_subject *subject, const struct settings *own,
                                 struct arena *arena)
{
    const char *key = find_invalid_key(own, subject->profile), *project = subject->project, *name = subject->name;
    const struct action_setting setting = {key, .placeholder = "VALUE"};
    if (key == NULL && subject->profile) {
        return advise(arena, "Correct the named setting with %p.",
                      ACTION(arena, PROFILE_EDIT, .project = project, .name = name));
    }
    if (key == NULL) {
        return advise(arena, "Correct the named setting with %p, or in the profile that has it.",
                      ACTION(arena, CONFIG_EDIT, .project = project, .instance = name));
    }
    return advise(arena, "Correct the value with %p, or remove it with %p.",
                  subject->profile
                      ? ACTION(arena, PROFILE_SET, .project = project, .name = name, .config = {setting})
                      : ACTION(arena, CONFIG_SET, .project = project, .instance = name, .config = {setting}),
                  subject->profile ? ACTION(arena, PROFILE_UNSET, .project = project, .name = name, .part = key)
                                   : ACTION(arena, CONFIG_UNSET, .project = project, .instance = name, .part = key));
}

static void note_advice(struct audit *audit, const char *url, Advice *advice)
{
    audit->advised = arena_grow(&audit->arena, audit->advised, audit->advised_count, sizeof *audit->advised);
    audit->advised[audit->advised_count++] = (struct advised_object){url, advice};
}

/* The latest counts. */
static Advice *find_advice(const struct audit *audit, const char *url)
{
    for (size_t i = audit->advised_count; i-- > 0;) {
        if (str_eq(audit->advised[i].url, url)) {
            return audit->advised[i].advice;
        }
    }
    return NULL;
}

static int audit_disks(struct sql *sql, struct audit *audit, const struct instance *instance, struct error *err)
{
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        const struct device_settings *disk = &instance->expanded.devices.items[i];
        Advice *advice = NULL;
        struct error finding = ERROR_INIT;
        if (disk_volume(disk) != DISK_GONE) {
            continue;
        }
        if (missing_volume_advise(sql, instance, &audit->arena, &advice, err) != STATUS_OK) {
            return (int)err->code;
        }
        const char *url = instance_url(&audit->arena, "instances", instance->project, instance->name);
        error_set(&finding, STATUS_NOT_FOUND, "The volume \"%s/%s\" of disk \"%s\" is missing",
                  settings_get(&disk->options, "pool"), volume_of_device(disk, &audit->arena), disk->name);
        add_finding(audit, url, instance->project, &finding);
        note_advice(audit, url, advise(&audit->arena, "The instance cannot start, so %p.", advice));
        break;
    }
    return STATUS_OK;
}

static int audit_instances(struct sql *sql, struct audit *audit, struct error *err)
{
    struct instance *list = NULL;
    size_t count = 0;
    if (instances_load(sql, &(struct instance_filter){0}, true, &audit->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct error refusal = ERROR_INIT;
        if (list[i].phase != PHASE_DELETING &&
            (check_instance(sql, &list[i], &audit->arena, &refusal) != STATUS_OK ||
             instance_check_new_addresses(sql, &list[i], NULL, &list[i].expanded.devices, &audit->arena, &refusal) !=
                 STATUS_OK)) {
            const struct restricted_subject subject = {.name = list[i].name, .project = list[i].project};
            const char *url = instance_url(&audit->arena, "instances", subject.project, subject.name);
            add_finding(audit, url, subject.project, &refusal);
            note_advice(audit, url, advise_correction(&subject, &list[i].own.config, &audit->arena));
        }
        if (list[i].phase == PHASE_CREATED && audit_disks(sql, audit, &list[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int audit_profiles(struct sql *sql, struct audit *audit, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT profiles.id, profiles.name, projects.id, projects.name FROM profiles"
                                   " JOIN projects ON projects.id = project_id",
                                   "");
    while (sql_next(s)) {
        struct error refusal = ERROR_INIT;
        struct spec spec = {0};
        struct restrictions rules;
        const struct restricted_subject subject = {
            .name = sql_text(s, 1), .project = sql_text(s, 3), .profile = true, .rules = &rules};
        if (spec_load(sql, "profile", sql_int(s, 0), &spec, &audit->arena, &refusal) != STATUS_OK ||
            restrictions_load(sql, sql_int(s, 2), &rules, &audit->arena, &refusal) != STATUS_OK ||
            check_values(&subject, &spec, &spec, &refusal) != STATUS_OK) {
            const char *url = instance_url(&audit->arena, "profiles", subject.project, subject.name);
            add_finding(audit, url, subject.project, &refusal);
            note_advice(audit, url, advise_correction(&subject, &spec.config, &audit->arena));
        }
    }
    return sql_done(s, err);
}

static int audit_projects(struct sql *sql, struct audit *audit, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT id, name FROM projects", "");
    while (sql_next(s)) {
        struct error refusal = ERROR_INIT;
        if (check_project(sql, sql_int(s, 0), &refusal) != STATUS_OK) {
            add_finding(audit, url_format(&audit->arena, "/1.0/projects/%s", sql_text(s, 1)), sql_text(s, 1), &refusal);
        }
    }
    return sql_done(s, err);
}

static int audit_volumes(struct sql *sql, struct audit *audit, struct error *err)
{
    struct volume *list = NULL;
    size_t count = 0;
    if (volumes_load_all(sql, &audit->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct error refusal = ERROR_INIT;
        if (volume_audit(sql, &list[i], &audit->arena, &refusal) != STATUS_OK) {
            add_finding(audit, volume_url(&list[i], "custom", &audit->arena), list[i].project, &refusal);
        }
    }
    return STATUS_OK;
}

static int read_audit(struct sql *sql, void *ud, struct error *err)
{
    struct audit *audit = ud;
    if (audit_instances(sql, audit, err) != STATUS_OK || audit_profiles(sql, audit, err) != STATUS_OK ||
        audit_projects(sql, audit, err) != STATUS_OK || audit_volumes(sql, audit, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT entity, last_message FROM warnings WHERE type_code = ?1 AND status <> ?2 AND"
                                   " (entity GLOB '/1.0/instances/*' OR entity GLOB '/1.0/profiles/*' OR"
                                   " entity GLOB '/1.0/projects/*' OR entity GLOB '/1.0/storage-pools/*/volumes/*')"
                                   " ORDER BY entity",
                                   "ii", (int64_t)WARNING_STORED_VALUE, (int64_t)WARNING_RESOLVED);
    while (sql_next(s)) {
        settings_set(&audit->stored, sql_text(s, 0), sql_text(s, 1), &audit->arena);
    }
    return sql_done(s, err);
}

/* ---- writing ---- */

static void add_write(struct audit *audit, const char *url, const char *message)
{
    audit->writes = arena_grow(&audit->arena, audit->writes, audit->write_count, sizeof *audit->writes);
    audit->writes[audit->write_count++] = (struct warning){.kind = WARNING_STORED_VALUE,
                                                           .project = settings_get(&audit->projects, url),
                                                           .entity_url = url,
                                                           .message = message,
                                                           .advice = find_advice(audit, url)};
}

static int write_warnings(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct audit *audit = ud;
    const int64_t now_ns = time_unix_ns();
    for (size_t i = audit->written; i < audit->write_count && i < audit->written + AUDIT_WRITES_MAX; i++) {
        const struct warning *warning = &audit->writes[i];
        const int status = warning->message != NULL
                               ? warning_raise(sql, warning, now_ns, err)
                               : warnings_settle(sql, warning->kind, warning->entity_url, now_ns, err);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int run_audit(struct audit *audit, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_audit, audit, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    atomic_store(&has_warnings, audit->found.count > 0);
    const struct settings news = settings_changed(&audit->stored, &audit->found, &audit->arena);
    for (size_t i = 0; i < news.count; i++) {
        add_write(audit, news.items[i].key, news.items[i].value);
    }
    for (size_t i = 0; i < audit->stored.count; i++) {
        if (settings_get(&audit->found, audit->stored.items[i].key) == NULL) {
            add_write(audit, audit->stored.items[i].key, NULL);
        }
    }
    for (; audit->written < audit->write_count; audit->written += AUDIT_WRITES_MAX) {
        if (daemon_write(the_daemon, NULL, write_warnings, audit, NULL, NULL, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void admission_audit_sweep(void)
{
    static uint64_t audited_term; /* these two belong to the sweep's thread */
    static int64_t audited_ms;
    const uint64_t term = daemon_leading_term(the_daemon);
    bool waived = false;
    if ((volume_take_changes(&waived) && atomic_load(&has_warnings)) || waived) {
        admission_audit_request();
    }
    if (subnet_change_take()) {
        admission_audit_request();
    }
    const bool noted = atomic_load(&rounds_due) > 0;
    const bool repeats = atomic_load(&has_warnings) && time_mono_ms() - audited_ms >= AUDIT_REPEAT_MS;
    if (term == 0 || (term == audited_term && !noted && !repeats)) {
        return;
    }
    if (noted) {
        atomic_fetch_sub(&rounds_due, 1);
    }
    struct error err = ERROR_INIT;
    struct audit audit = {0};
    arena_init(&audit.arena);
    const bool done = run_audit(&audit, &err) == STATUS_OK;
    arena_clear(&audit.arena);
    if (!done) {
        log_info("admission.audit", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    audited_term = done ? term : 0;
    audited_ms = time_mono_ms();
}
