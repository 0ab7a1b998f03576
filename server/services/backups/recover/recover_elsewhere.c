/* Compares the choice of a recovery with the other targets. A recovery reads only the target that it names, so the user
 * must learn of a later backup elsewhere. See recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "server/services/backups/former.h"
#include "server/services/backups/listing.h"

enum { HINTED_TARGETS_MAX = 3 };

struct comparison {
    const struct recovery *recovery;
    bool has_failed; /* the named target offers no backup */
    struct target_note *notes;
    size_t count;
};

static void add_note(struct comparison *in, const char *target, const char *text)
{
    in->notes = arena_grow(in->recovery->arena, in->notes, in->count, sizeof *in->notes);
    in->notes[in->count++] = (struct target_note){target, text};
}

/* Each target counts its own orders, so only the times can be compared. */
static bool is_newer(const struct stored *other, const struct stored *own)
{
    return other->is_future != own->is_future ? own->is_future : other->name.created_ms > own->name.created_ms;
}

/* Two other clusters with an object of one name have nothing to do with each other. */
static bool beats(const struct catalog_choice *other, const struct stored *own, enum catalog_match own_match)
{
    if (other->match != own_match) {
        return other->match > own_match;
    }
    return str_eq(other->backup->name.cluster, own->name.cluster) && (is_newer(other->backup, own) || !own->is_whole);
}

static void compare_source(struct comparison *in, const struct other_target *target)
{
    const struct recovery *recovery = in->recovery;
    const struct stored *own = recovery->backup;
    struct arena *arena = recovery->arena;
    const struct catalog_choice other = catalog_choose(&target->catalog, &recovery->query, arena);
    if (other.backup == NULL || !other.backup->is_whole) {
        return;
    }
    const char *subject = stored_subject(&recovery->query.wanted, arena), *time = stored_time_text(other.backup, arena);
    if (in->has_failed || own == NULL) {
        add_note(in, target->name, arena_printf(arena, "the target %s has a backup of %s", target->name, time));
    } else if (beats(&other, own, recovery->match)) {
        add_note(in, target->name,
                 arena_printf(arena, "The target %s has %s backup of %s, of %s. To use it, name that target instead",
                              target->name, is_newer(other.backup, own) ? "a newer" : "another", subject, time));
    }
}

/* A volume with a schedule of its own can have another target too. */
static bool may_be_elsewhere(const struct recovery *recovery, const struct recovery_volume *volume)
{
    if (recovery->root == NULL || volume->wanted.name == NULL) {
        return false;
    }
    return volume->backup == NULL || (recovery->query.wanted.name != NULL &&
                                      volume->backup->name.created_ms != recovery->backup->name.created_ms);
}

static void compare_volume(struct comparison *in, const struct other_target *target,
                           const struct recovery_volume *volume)
{
    struct arena *arena = in->recovery->arena;
    const struct catalog_query query = {.wanted = volume->wanted,
                                        .before_ms = in->recovery->before_ms,
                                        .least = volume->wanted.id != 0 ? CATALOG_SAME_OBJECT : CATALOG_SAME_NAME};
    const struct stored *other = catalog_choose(&target->catalog, &query, arena).backup;
    if (other != NULL && other->is_whole && (volume->backup == NULL || is_newer(other, volume->backup))) {
        add_note(in, target->name,
                 arena_printf(arena,
                              "The target %s has a %sbackup of %s, of %s. To use it, restore the volume from there",
                              target->name, volume->backup != NULL ? "newer " : "",
                              stored_subject(&volume->wanted, arena), stored_time_text(other, arena)));
    }
}

/* As in the named target, the former ID counts unless the request names a cluster. */
static void adopt_former(const struct recovery *recovery, struct other_target *target)
{
    struct backup_catalog *catalog = &target->catalog;
    struct error err = ERROR_INIT;
    if (target->problem != NULL || !str_empty(recovery->request->cluster)) {
        return;
    }
    if (former_adopt(&target->bucket, catalog->backups, catalog->count, recovery->arena, &err) != STATUS_OK) {
        target->problem = arena_strdup(recovery->arena, err.text);
    }
    *catalog = catalog_build(catalog->backups, catalog->count, catalog->now_ms, recovery->arena);
}

size_t recovery__read_others(const struct recovery *recovery, struct other_target **out)
{
    const size_t count = listing_read_others(recovery->bucket.name, true, recovery->arena, out);
    for (size_t i = 0; i < count; i++) {
        adopt_former(recovery, &(*out)[i]);
    }
    return count;
}

static void compare_target(struct comparison *in, const struct other_target *target)
{
    const struct recovery *recovery = in->recovery;
    if (target->problem != NULL && in->has_failed) {
        add_note(in, target->name,
                 arena_printf(recovery->arena, "the target %s may have a backup, but cannot be read", target->name));
    } else if (target->problem != NULL) {
        add_note(in, target->name, listing_explain_problem(target, recovery->arena));
    } else if (recovery->query.wanted.name != NULL) {
        compare_source(in, target);
    }
    for (size_t i = 0; i < recovery->volume_count && target->problem == NULL && !in->has_failed; i++) {
        if (may_be_elsewhere(recovery, &recovery->volumes[i])) {
            compare_volume(in, target, &recovery->volumes[i]);
        }
    }
}

static void compare_targets(struct comparison *in)
{
    const struct recovery *recovery = in->recovery;
    bool has_question = recovery->query.wanted.name != NULL;
    for (size_t i = 0; i < recovery->volume_count && !in->has_failed; i++) {
        has_question = has_question || may_be_elsewhere(recovery, &recovery->volumes[i]);
    }
    struct other_target *targets = NULL;
    const size_t count = has_question ? recovery__read_others(recovery, &targets) : 0;
    for (size_t i = 0; i < count; i++) {
        compare_target(in, &targets[i]);
    }
}

size_t recovery__compare_targets(const struct recovery *recovery, struct target_note **out)
{
    struct comparison in = {.recovery = recovery};
    compare_targets(&in);
    *out = in.notes;
    return in.count;
}

int recovery__hint_targets(const struct recovery *recovery, struct error *err)
{
    struct comparison in = {.recovery = recovery, .has_failed = true};
    if (err->code != STATUS_INVALID_ARGUMENT && !err->not_leader) {
        compare_targets(&in);
    }
    for (size_t i = 0; i < in.count && i < HINTED_TARGETS_MAX; i++) {
        error_hint(err, "%s", in.notes[i].text);
    }
    return in.count > HINTED_TARGETS_MAX ? error_hint(err, "see also the other targets") : (int)err->code;
}
