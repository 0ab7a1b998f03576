/* Rows of images: finding, loading, storing parts. Everything runs inside the caller's transaction. */
#include "images.h"
#include "registry.h"

#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include <stdlib.h>
#include <string.h>

int image_row_find(struct sql *sql, int64_t project, const char *prefix, bool public_only, int64_t *id, struct error *err)
{
    size_t len = strlen(prefix), found = 0;
    bool exact = false;
    if (len == 0 || len > 64 || strspn(prefix, "0123456789abcdef") != len) {
        return error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found");
    }
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM images WHERE project_id = ?1 AND substr(fingerprint, 1, ?2) = ?3 AND (?4 = 0 OR public = 1) LIMIT 2", "iiso", project,
        (int64_t)len, prefix, public_only);
    while (sql_next(s)) {
        *id = sql_int(s, 0);
        found++;
    }
    exact = found == 1;
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return exact        ? STATUS_OK
           : found == 0 ? error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found")
                        : error_set(err, STATUS_INVALID_ARGUMENT, "Partial fingerprint \"%s\" matches more than one image", prefix);
}

#define NS_PER_S INT64_C(1000000000)
#define LATEST_S INT64_C(253402300799) /* the end of year 9999 */

int image_expiry(int64_t seconds, int64_t *out, struct error *err)
{
    if (seconds > LATEST_S || (seconds < 0 && seconds != TIME_YEAR_ONE_S)) {
        return error_invalid(err, "expires_at", "expires_at must be between the years 1970 and 9999");
    }
    *out = seconds < 0 ? 0 : seconds < INT64_MAX / NS_PER_S ? seconds * NS_PER_S : -seconds;
    return STATUS_OK;
}

int image_expiry_read(const Google__Protobuf__Timestamp *time, int64_t *out, struct error *err)
{
    return image_expiry(time != NULL ? time->seconds : 0, out, err);
}

static Google__Protobuf__Timestamp *expiry_make(int64_t stored, struct arena *arena)
{
    Google__Protobuf__Timestamp *out = timestamp_make(stored < 0 ? 1 : stored, arena);
    if (stored < 0) {
        out->seconds = -stored;
        out->nanos = 0;
    }
    return out;
}

int image_store_profiles(struct sql *sql, int64_t image, const char *project, char *const *names, size_t count,
                         struct error *err)
{
    int64_t owner = 0;
    if (project_using(sql, project, "features.profiles", &owner, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM images_profiles WHERE image_id = ?1 AND profile_id IN (SELECT id FROM profiles WHERE project_id = ?2)", "ii",
                 image, owner) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (sql_exec(sql, err,
                     "INSERT OR IGNORE INTO images_profiles (image_id, profile_id)"
                     " SELECT ?1, id FROM profiles WHERE project_id = ?2 AND name = ?3",
                     "iis", image, owner, names[i]) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int image_check_property_count(struct sql *sql, int64_t image, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM images_properties WHERE image_id = ?1", "i", image) !=
            STATUS_OK ||
        count <= IMAGE_PROPERTIES_COUNT_MAX) {
        return (int)err->code;
    }
    return error_set(err, STATUS_RESOURCE_EXHAUSTED, "An image cannot have more than %d properties", IMAGE_PROPERTIES_COUNT_MAX);
}

int image_store_property(struct sql *sql, int64_t image, const char *key, const char *value, struct error *err)
{
    if (str_empty(value)) {
        return sql_exec(sql, err, "DELETE FROM images_properties WHERE image_id = ?1 AND key = ?2", "is", image, key);
    }
    return sql_exec(sql, err, "INSERT INTO images_properties (image_id, key, value) VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET value = excluded.value WHERE value <> excluded.value",
        "iss", image, key, value);
}

int image_alias_check(const char *name, const char *description, struct error *err)
{
    if (name[0] == '\0') {
        return error_invalid(err, "name", "No name provided");
    }
    if (!str_plain(name)) {
        return error_invalid(err, "name", "Alias names may not contain control characters");
    }
    if (strlen(name) > IMAGE_ALIAS_BYTES_MAX || strlen(description) > IMAGE_TEXT_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid alias \"%.64s\": the name must be at most %d bytes, and the description at most %d", name, IMAGE_ALIAS_BYTES_MAX,
            IMAGE_TEXT_BYTES_MAX);
    }
    return STATUS_OK;
}

int image_alias_insert(struct sql *sql, int64_t project, int64_t image, const char *name, const char *description, struct error *err)
{
    int status = sql_exec(sql, err, "INSERT INTO images_aliases (project_id, name, image_id, description) VALUES (?1, ?2, ?3, ?4)", "isis", project, name, image, description);
    return status == STATUS_ALREADY_EXISTS ? error_set(err, STATUS_ALREADY_EXISTS, "Alias \"%s\" already exists", name) : status;
}

/* ---- loading ---- */

static int load_properties(struct sql *sql, int64_t id, Covey__V1__Image *image, struct arena *arena, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM images_properties WHERE image_id = ?1", "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    image->properties = arena_alloc(arena, ((size_t)count + 1) * sizeof *image->properties);
    struct sql_stmt *s = sql_query(sql, "SELECT key, value FROM images_properties WHERE image_id = ?1 ORDER BY key", "i", id);
    while (sql_next(s) && image->n_properties < (size_t)count) {
        Covey__V1__Image__PropertiesEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__image__properties_entry__init(entry);
        entry->key = arena_strdup(arena, sql_text(s, 0));
        entry->value = arena_strdup(arena, sql_text(s, 1));
        image->properties[image->n_properties++] = entry;
    }
    return sql_done(s, err);
}

static int load_aliases(struct sql *sql, int64_t id, Covey__V1__Image *image, struct arena *arena, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM images_aliases WHERE image_id = ?1", "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    image->aliases = arena_alloc(arena, ((size_t)count + 1) * sizeof *image->aliases);
    struct sql_stmt *s = sql_query(sql, "SELECT name, description FROM images_aliases WHERE image_id = ?1 ORDER BY name", "i", id);
    while (sql_next(s) && image->n_aliases < (size_t)count) {
        Covey__V1__ImageAlias *alias = arena_alloc(arena, sizeof *alias);
        covey__v1__image_alias__init(alias);
        alias->name = arena_strdup(arena, sql_text(s, 0));
        alias->description = arena_strdup(arena, sql_text(s, 1));
        image->aliases[image->n_aliases++] = alias;
    }
    return sql_done(s, err);
}

/* A project without a list of its own uses its default profile if another project has a list, as a launch does. */
static int load_profiles(struct sql *sql, int64_t id, const char *project, Covey__V1__Image *image, struct arena *arena, struct error *err)
{
    int64_t count = 0, owner = 0;
    if (project_using(sql, project, "features.profiles", &owner, err) != STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM images_profiles WHERE image_id = ?1", "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    image->profiles = arena_alloc(arena, ((size_t)count + 1) * sizeof *image->profiles);
    struct sql_stmt *s = sql_query(sql, "SELECT name FROM images_profiles JOIN profiles ON profiles.id = profile_id WHERE image_id = ?1 AND project_id = ?2"
                                        " ORDER BY images_profiles.rowid", "ii", id, owner);
    while (sql_next(s) && image->n_profiles < (size_t)count) {
        image->profiles[image->n_profiles++] = arena_strdup(arena, sql_text(s, 0));
    }
    if (image->n_profiles == 0 && count > 0) {
        image->profiles[image->n_profiles++] = arena_strdup(arena, "default");
    }
    return sql_done(s, err);
}

static int load_source(struct sql *sql, int64_t id, Covey__V1__Image *image, struct arena *arena, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT server, protocol, certificate, alias FROM images_source WHERE image_id = ?1", "i", id);
    while (sql_next(s)) {
        Covey__V1__ImageUpdateSource *source = arena_alloc(arena, sizeof *source);
        covey__v1__image_update_source__init(source);
        source->server = arena_strdup(arena, sql_text(s, 0));
        source->protocol = arena_strdup(arena, sql_text(s, 1));
        source->certificate = arena_strdup(arena, sql_text(s, 2));
        source->alias = arena_strdup(arena, sql_text(s, 3));
        source->image_type = instance_type_is_machine(image->type) ? image->type : source->image_type;
        image->update_source = source;
    }
    return sql_done(s, err);
}

int image_store_source(struct sql *sql, int64_t image, const Covey__V1__ImageUpdateSource *source, struct error *err)
{
    if (source == NULL) {
        return STATUS_OK;
    }
    return sql_exec(sql, err,
                    "INSERT INTO images_source (image_id, server, protocol, certificate, alias) VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT (image_id) DO UPDATE"
                    " SET server = excluded.server, protocol = excluded.protocol, certificate = excluded.certificate, alias = excluded.alias",
                    "issss", image, source->server, source->protocol, source->certificate, source->alias);
}

int image_load(struct sql *sql, int64_t id, const char *project, Covey__V1__Image **out, struct arena *arena, struct error *err)
{
    Covey__V1__Image *image = arena_alloc(arena, sizeof *image);
    covey__v1__image__init(image);
    struct sql_stmt *s = sql_query(sql,
        "SELECT fingerprint, filename, size, public, auto_update, cached, architecture, creation_date, expiry_date, upload_date, last_use_date, type FROM images WHERE id = ?1", "i", id);
    bool found = sql_next(s);
    if (found) {
        image->fingerprint = arena_strdup(arena, sql_text(s, 0));
        image->filename = arena_strdup(arena, sql_text(s, 1));
        image->size = sql_int(s, 2);
        image->public_ = sql_int(s, 3) != 0;
        image->auto_update = sql_int(s, 4) != 0;
        image->cached = sql_int(s, 5) != 0;
        image->architecture = arena_strdup(arena, sql_text(s, 6));
        image->type = arena_strdup(arena, instance_type_name((enum instance_type)sql_int(s, 11)));
        image->created_at = expiry_make(sql_int(s, 7), arena);
        image->expires_at = expiry_make(sql_int(s, 8), arena);
        image->uploaded_at = timestamp_make(sql_int(s, 9), arena);
        image->last_used_at = timestamp_make(sql_int(s, 10), arena);
    }
    int status = sql_done(s, err);
    status = status == STATUS_OK && !found ? error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found") : status;
    status = status == STATUS_OK ? load_properties(sql, id, image, arena, err) : status;
    status = status == STATUS_OK ? load_aliases(sql, id, image, arena, err) : status;
    status = status == STATUS_OK ? load_profiles(sql, id, project, image, arena, err) : status;
    status = status == STATUS_OK ? load_source(sql, id, image, arena, err) : status;
    int64_t user = 0;
    bool needs_credentials = false;
    status = status == STATUS_OK ? project_id(sql, project, &user, err) : status;
    status = status == STATUS_OK ? image_needs_credentials(sql, id, user, &needs_credentials, err) : status;
    image->needs_credentials = needs_credentials;
    image->etag = etag_make(arena, &image->base, "auto_update,properties,public,expires_at,profiles");
    *out = image;
    return status;
}
