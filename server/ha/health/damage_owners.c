/* See damage_owners.h. */
#include "damage_owners.h"

#include "server/ha/incidents/incidents.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/advice.h"
#include "server/services/pools/users.h"
#include "space_checks.h"

#include <string.h>

enum { FINGERPRINT_SHORT = 12 };

struct owned_file {
    const Covey__Internal__V1__DamagedFile *file;
    const Covey__V1__PoolUser *user; /* NULL if the database does not have the volume */
    const char *pool, *target;       /* the second is the option that selects the member, or "" */
};

/* The base of a replica goes with the replica, so it needs no advice of its own. */
static bool is_in_hidden_copy(const struct owned_file *one)
{
    return one->user == NULL || str_eq(one->user->type, "replica-base") ||
           (one->file->in_base && !str_eq(one->user->type, "replica"));
}

static const char *describe_file(const struct owned_file *one, struct arena *arena)
{
    const Covey__V1__PoolUser *user = one->user;
    const char *path = str_empty(one->file->path) ? "a file" : arena_printf(arena, "%.100s", one->file->path);
    if (user == NULL) {
        return arena_printf(arena, "%s in a hidden copy", path);
    }
    if (str_eq(user->type, "image")) {
        return arena_printf(arena, "%s in the image %.*s", path, FINGERPRINT_SHORT, user->name);
    }
    const bool in_default = str_eq(user->project, "default");
    const char *snapshot = str_empty(user->snapshot) ? "" : arena_printf(arena, "snapshot %s of ", user->snapshot);
    const char *role = str_eq(user->type, "replica") ? "the replica of " : "";
    return arena_printf(arena, "%s in %s%s%s %s%s%s", path, is_in_hidden_copy(one) ? "a hidden copy of " : role,
                        snapshot, user->custom ? "volume" : "instance", in_default ? "" : user->project,
                        in_default ? "" : "/", user->name);
}

/* Returns NULL for an instance or a volume itself. */
static Advice *advise_deletion(const struct owned_file *one, struct arena *arena)
{
    const Covey__V1__PoolUser *user = one->user;
    if (is_in_hidden_copy(one)) {
        return PLAIN_ADVICE("A hidden copy is replaced by the next replica update or backup of its instance.");
    }
    if (str_eq(user->type, "image")) {
        return advise(arena, "Delete the image with %p, and import it again.",
                      ACTION(arena, IMAGE_DELETE, .project = user->project,
                             .name = arena_printf(arena, "%.*s", FINGERPRINT_SHORT, user->name)));
    }
    if (str_eq(user->type, "replica")) {
        return advise(arena,
                      "If %s itself is sound, delete all its replicas with %p. It cannot fail over until you set that "
                      "key again, after the scrub.",
                      user->name,
                      ACTION(arena, CONFIG_SET, .project = user->project,
                             .instance = user->custom ? READER_CHOOSES : user->name,
                             .config = {{REPLICA_MEMBERS, "0"}}));
    }
    if (str_eq(user->type, "snapshot") || str_eq(user->type, "lost-copy")) {
        return advise(arena, "Save what you need from the damaged copy, and run %p.",
                      space_deletion_action(one->pool, user, one->target, arena));
    }
    return NULL;
}

static void add_unless_listed(struct name_list *list, const char *text)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_eq(list->items[i], text)) {
            return;
        }
    }
    list->items[list->count++] = text;
}

int damage_owners_find(struct sql *sql, const struct member_disks *member, size_t index, struct damage_owners *out,
                       struct arena *arena, struct error *err)
{
    const Covey__Internal__V1__DiskReport *report = member->reports[index];
    const size_t count = report->n_damaged_files;
    struct name_list files = {.items = arena_alloc(arena, (count + 1) * sizeof(void *))};
    struct pool_users users;
    *out = (struct damage_owners){.cause = ""};
    if (count == 0) {
        return STATUS_OK;
    }
    if (pool_users_load(sql, member->pool_ids[index], NULL, arena, &users, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const Covey__Internal__V1__DamagedFile *file = report->damaged_files[i];
        const struct pool_user *user = pool_users_find(&users, file->volume, file->in_image);
        const struct owned_file one = {.file = file,
                                       .user = user != NULL ? &user->shown : NULL,
                                       .pool = member->request.pools[index]->name,
                                       .target = daemon_clustered(the_daemon) ? member->name : NULL};
        const Advice *deletion = advise_deletion(&one, arena);
        add_unless_listed(&files, describe_file(&one, arena));
        out->has_originals = out->has_originals || deletion == NULL;
        if (deletion != NULL) {
            out->deletions = advice_join(out->deletions, " ", deletion, arena);
        }
    }
    out->cause =
        arena_printf(arena, " Known to be damaged: %s. The next scrub may find more.", name_list_join(&files, arena));
    return STATUS_OK;
}
