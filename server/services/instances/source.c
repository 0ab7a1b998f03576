/* Image records for new instances, and names for those that come without. */
#include "source.h"
#include "server/core/base/project.h"
#include "server/services/images/registry.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

static int by_alias(struct sql *sql, int64_t project, const char *alias, int64_t *id, struct error *err)
{
    int status = sql_get_int(sql, id, err, "SELECT image_id FROM images_aliases WHERE project_id = ?1 AND name = ?2", "is", project, alias);
    return status == STATUS_NOT_FOUND ? error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image alias not found") : status;
}

static int by_fingerprint(struct sql *sql, int64_t project, const char *given, int64_t *id, struct error *err)
{
    char prefix[65];
    size_t len = strlen(given);
    bool hex = len <= 64;
    for (size_t i = 0; i < len && hex; i++) {
        hex = isxdigit((unsigned char)given[i]) != 0;
        prefix[i] = (char)tolower((unsigned char)given[i]);
    }
    if (!hex) {
        error_because(err, CAUSE_NO_IMAGE, STATUS_INVALID_ARGUMENT, "Image not provided for instance creation");
        return error_field(err, "source.fingerprint");
    }
    prefix[len] = '\0';
    int64_t found = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM images WHERE project_id = ?1 AND fingerprint >= ?2 AND substr(fingerprint, 1, ?3) = ?2 ORDER BY fingerprint LIMIT 2",
        "isi", project, prefix, (int64_t)len);
    while (sql_next(s)) {
        *id = sql_int(s, 0);
        found++;
    }
    int status = sql_done(s, err);
    if (status == STATUS_OK && found == 0) {
        error_because(err, CAUSE_NO_IMAGE, STATUS_INVALID_ARGUMENT, "Image not provided for instance creation");
        return error_field(err, "source.fingerprint");
    }
    return status == STATUS_OK && found > 1 ? error_invalid(err, "source.fingerprint", "Image fingerprint prefix matches more than one image") : status;
}

/* The newest image that has all of them. */
static int by_properties(struct sql *sql, int64_t project, const Covey__V1__InstanceSource *source, int64_t *id, struct error *err)
{
    int status = STATUS_OK;
    *id = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM images WHERE project_id = ?1 ORDER BY creation_date DESC, id DESC", "i", project);
    while (*id == 0 && status == STATUS_OK && sql_next(s)) {
        bool all = true;
        for (size_t i = 0; i < source->n_properties && all && status == STATUS_OK; i++) {
            int64_t n = 0;
            status = sql_get_int(sql, &n, err, "SELECT count(*) FROM images_properties WHERE image_id = ?1 AND key = ?2 AND value = ?3", "iss", sql_int(s, 0),
                source->properties[i]->key, source->properties[i]->value);
            all = n > 0;
        }
        *id = all && status == STATUS_OK ? sql_int(s, 0) : 0;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    status = status == STATUS_OK ? done : status;
    return status == STATUS_OK && *id == 0 ? error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found") : status;
}

/* An image that several projects use may name profiles of one of them: the others do not go by its list. `project`: whose profiles the instance uses. */
static int read_profiles(struct sql *sql, int64_t id, int64_t project, struct arena *arena, struct image_record *out, struct error *err)
{
    int64_t elsewhere = 0;
    out->profile_ids = arena_alloc(arena, INSTANCE_PROFILES_MAX * sizeof *out->profile_ids);
    struct sql_stmt *s = sql_query(sql, "SELECT profile_id, project_id = ?2 FROM images_profiles JOIN profiles ON profiles.id = profile_id WHERE image_id = ?1 ORDER BY name", "ii",
        id, project);
    while (sql_next(s) && out->profile_count < INSTANCE_PROFILES_MAX) {
        if (sql_int(s, 1) != 0) {
            out->profile_ids[out->profile_count++] = sql_int(s, 0);
        } else {
            elsewhere++;
        }
    }
    out->has_profiles = out->profile_count > 0 || elsewhere == 0;
    return sql_done(s, err);
}

static int read_record(struct sql *sql, int64_t id, struct arena *arena, struct image_record *out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT fingerprint, architecture, type FROM images WHERE id = ?1", "i", id);
    while (sql_next(s)) {
        snprintf(out->fingerprint, sizeof out->fingerprint, "%s", sql_text(s, 0));
        out->architecture = arena_strdup(arena, sql_text(s, 1));
        out->type = (enum instance_type)sql_int(s, 2);
    }
    int status = sql_done(s, err);
    if (status != STATUS_OK) {
        return status;
    }
    s = sql_query(sql, "SELECT key, value FROM images_properties WHERE image_id = ?1 ORDER BY key", "i", id);
    while (sql_next(s)) {
        settings_set(&out->properties, sql_text(s, 0), sql_text(s, 1), arena);
    }
    return sql_done(s, err);
}

int image_find(struct sql *sql, int64_t project, const Covey__V1__InstanceSource *source, struct arena *arena, struct image_record *out, struct error *err)
{
    int status;
    *out = (struct image_record){0};
    int64_t profiles = project_of_feature(sql, project, "features.profiles");
    const int64_t user = project;
    bool needs_credentials = false;
    if (!str_empty(source->project) && project_id(sql, source->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    project = project_of_feature(sql, project, "features.images");
    if (!str_empty(source->alias)) {
        status = by_alias(sql, project, source->alias, &out->id, err);
    } else if (!str_empty(source->fingerprint)) {
        status = by_fingerprint(sql, project, source->fingerprint, &out->id, err);
    } else if (source->n_properties > 0) {
        status = by_properties(sql, project, source, &out->id, err);
    } else {
        status = error_invalid(err, "source", "Must specify one of alias, fingerprint or properties for init from image");
    }
    status = status == STATUS_OK ? image_needs_credentials(sql, out->id, user, &needs_credentials, err) : status;
    status = status == STATUS_OK && needs_credentials ? image_refuse_private(err) : status;
    status = status == STATUS_OK ? read_record(sql, out->id, arena, out, err) : status;
    return status == STATUS_OK ? read_profiles(sql, out->id, profiles, arena, out, err) : status;
}

int source_check_type(const char *what, enum instance_type source, enum instance_type instance, struct error *err)
{
    return source == instance ? STATUS_OK
                              : error_invalid(err, "type", "Requested %s's type \"%s\" doesn't match instance type \"%s\"", what,
                                              instance_type_name(source), instance_type_name(instance));
}

void name_make(char *out, size_t size)
{
    static const char *const first[] = {"amber", "ample", "apt", "brave", "brief", "bright", "calm", "clear", "clever", "cosy", "crisp", "deft", "dusty", "eager",
        "early", "fair", "fleet", "fond", "frank", "fresh", "gentle", "glad", "golden", "grand", "hardy", "humble", "keen", "kind", "lively", "loyal", "lucky", "mellow",
        "merry", "mild", "misty", "modest", "neat", "nimble", "noble", "patient", "plain", "polite", "prime", "proud", "quick", "quiet", "rapid", "ready", "rosy",
        "round", "sharp", "silent", "smart", "snug", "solid", "steady", "sunny", "swift", "tidy", "tough", "vivid", "warm", "wise", "young"};
    static const char *const second[] = {"adder", "badger", "beaver", "bittern", "bream", "buzzard", "carp", "chough", "cod", "coot", "crane", "cuckoo", "curlew", "dace",
        "deer", "dipper", "dove", "duck", "dunlin", "eagle", "eel", "egret", "falcon", "ferret", "finch", "fox", "frog", "gannet", "goose", "gull", "hare", "hawk", "heron",
        "hobby", "hornet", "jay", "kestrel", "kite", "lark", "linnet", "lynx", "magpie", "marten", "merlin", "mole", "moth", "newt", "osprey", "otter", "owl", "perch", "pike",
        "plover", "raven", "robin", "rook", "shrike", "snipe", "stoat", "swan", "teal", "tern", "vole", "wren"};
    uint8_t random[2];
    random_bytes(random, sizeof random);
    snprintf(out, size, "%s-%s", first[random[0] % (sizeof first / sizeof *first)], second[random[1] % (sizeof second / sizeof *second)]);
}
