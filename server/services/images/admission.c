/* See admission.h. */
#include "admission.h"

#include "proto/core/hint.h"
#include "server/core/base/disk_usage.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include <string.h>

/* The entries of all map<string, string> fields have this layout. */
struct map_entry {
    ProtobufCMessage base;
    char *key;
    char *value;
};

struct image_admission image_admission_of(const Covey__V1__CreateImageRequest *request)
{
    return (struct image_admission){.project = project_or_default(request->project),
                                    .filename = request->filename,
                                    .properties = (const void *)request->properties,
                                    .property_count = request->n_properties,
                                    .aliases = request->aliases,
                                    .alias_count = request->n_aliases,
                                    .profiles = request->profiles != NULL ? request->profiles->values : NULL,
                                    .profile_count = request->profiles != NULL ? request->profiles->n_values : 0,
                                    .expires_at = request->expires_at};
}

static int check_count(size_t count, int max, const char *what, struct error *err)
{
    return count <= (size_t)max
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "An image cannot have more than %d %s", max, what);
}

static int check_properties(const struct image_admission *in, struct error *err)
{
    const struct map_entry *const *entries = (const struct map_entry *const *)in->properties;
    for (size_t i = 0; i < in->property_count; i++) {
        const struct map_entry *one = entries[i];
        if (str_empty(one->key) || strlen(one->key) > IMAGE_ALIAS_BYTES_MAX ||
            strlen(one->value) > IMAGE_TEXT_BYTES_MAX) {
            return error_set(
                err, STATUS_INVALID_ARGUMENT,
                "Invalid image property \"%.64s\": the key must be 1 to %d bytes, and the value at most %d", one->key,
                IMAGE_ALIAS_BYTES_MAX, IMAGE_TEXT_BYTES_MAX);
        }
    }
    return STATUS_OK;
}

int image_admit_values(const struct image_admission *in, struct error *err)
{
    int64_t expires = 0;
    if (check_count(in->property_count, IMAGE_PROPERTIES_COUNT_MAX, "properties", err) != STATUS_OK ||
        check_count(in->alias_count, IMAGE_ALIASES_MAX, "aliases", err) != STATUS_OK ||
        check_count(in->profile_count, IMAGE_PROFILES_MAX, "profiles", err) != STATUS_OK ||
        image_expiry_read(in->expires_at, &expires, err) != STATUS_OK || check_properties(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->filename != NULL && (strlen(in->filename) > IMAGE_ALIAS_BYTES_MAX || strchr(in->filename, '/') != NULL)) {
        return error_invalid(err, "filename", "Invalid image filename: it must be at most %d bytes, without \"/\"",
                             IMAGE_ALIAS_BYTES_MAX);
    }
    for (size_t i = 0; i < in->alias_count; i++) {
        if (image_alias_check(in->aliases[i]->name, in->aliases[i]->description, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int check_profiles(struct sql *sql, const struct image_admission *in, struct error *err)
{
    int64_t project = 0;
    if (project_using(sql, in->project, "features.profiles", &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->profile_count; i++) {
        int64_t count = 0;
        if (sql_get_int(sql, &count, err, "SELECT count(*) FROM profiles WHERE project_id = ?1 AND name = ?2", "is",
                        project, in->profiles[i]) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0) {
            return error_because(err, CAUSE_NO_PROFILE, STATUS_NOT_FOUND, "Profile \"%.128s\" does not exist",
                                 in->profiles[i]);
        }
    }
    return STATUS_OK;
}

int image_check_fits(int64_t size, int64_t bytes_left, struct error *err)
{
    if (bytes_left == QUOTA_NONE || size <= bytes_left) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "Image with size %lld exceeds the %lld bytes that remain of the project's limits.disk",
                     (long long)size, (long long)bytes_left);
}

int image_cached_for(struct sql *sql, const struct image_admission *admission, int64_t *project, struct error *err)
{
    int64_t owner = 0;
    *project = 0;
    if (project_using(sql, admission->project, "features.images", &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(admission->replaces)) {
        return sql_get_int(sql, project, err,
                           "SELECT coalesce(max(cached_for), 0) FROM images"
                           " WHERE project_id = ?1 AND fingerprint = ?2 AND cached",
                           "is", owner, admission->replaces);
    }
    return admission->is_cached ? sql_get_int(sql, project, err,
                                              "SELECT coalesce(max(id), 0) FROM projects WHERE name = ?1 AND id <> ?2",
                                              "si", admission->project, owner)
                                : STATUS_OK;
}

static int check_left(struct sql *sql, int64_t project, int64_t size, int64_t freed, struct error *err)
{
    int64_t left = 0;
    if (quota_left(sql, project, &left, err) != STATUS_OK) {
        return (int)err->code;
    }
    return left == QUOTA_NONE ? STATUS_OK : image_check_fits(size, disk_usage_add(left, freed), err);
}

static int check_quota(struct sql *sql, const struct image_admission *in, struct error *err)
{
    int64_t project = 0, cached_for = 0, freed = 0;
    bool is_strict = false;
    if (project_using(sql, in->project, "features.images", &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->size == 0) {
        return STATUS_OK;
    }
    if (sql_get_int(sql, &freed, err,
                    "SELECT coalesce(sum(size), 0) FROM images WHERE project_id = ?1 AND fingerprint = ?2", "is",
                    project, in->replaces != NULL ? in->replaces : "") != STATUS_OK ||
        check_left(sql, project, in->size, freed, err) != STATUS_OK ||
        image_cached_for(sql, in, &cached_for, err) != STATUS_OK ||
        disk_usage_is_strict(sql, cached_for, &is_strict, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_strict || check_left(sql, cached_for, in->size, freed, err) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_hint(err, "a cached image counts for the project whose instance has requested it");
}

int image_admit(struct sql *sql, const struct image_admission *admission, struct error *err)
{
    if (image_admit_values(admission, err) != STATUS_OK || check_profiles(sql, admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_quota(sql, admission, err);
}
