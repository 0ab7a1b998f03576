/* A view as a change to the one before it: what the leader sends on a stream, so that a cluster of many members does not send every member's data to every
 * member whenever one of them changes. Pure; thread: any. Results live in the given arena and borrow from what they were made of. */
#include "view.h"
#include "view_roles.h"

#include <stdlib.h>
#include <string.h>

static const Covey__Internal__V1__ViewMember *member_of(const Covey__Internal__V1__View *view, uint64_t id)
{
    const struct view as = {(Covey__Internal__V1__View *)view};
    return view_member_by_id(&as, id);
}

static int by_fingerprint(const void *a, const void *b)
{
    const Covey__Internal__V1__ViewCertificate *const *x = a, *const *y = b;
    return strcmp((*x)->fingerprint, (*y)->fingerprint);
}

/* The view's certificates by fingerprint, for bsearch. */
static Covey__Internal__V1__ViewCertificate **sorted(const Covey__Internal__V1__View *view, struct arena *arena)
{
    Covey__Internal__V1__ViewCertificate **list = arena_alloc(arena, (view->n_certificates + 1) * sizeof *list);
    if (view->n_certificates > 0) {
        memcpy(list, view->certificates, view->n_certificates * sizeof *list);
        qsort(list, view->n_certificates, sizeof *list, by_fingerprint);
    }
    return list;
}

static const Covey__Internal__V1__ViewCertificate *certificate_of(Covey__Internal__V1__ViewCertificate *const *list, size_t count, const char *fingerprint)
{
    Covey__Internal__V1__ViewCertificate key = {.fingerprint = (char *)fingerprint}, *wanted = &key;
    Covey__Internal__V1__ViewCertificate *const *found = count > 0 ? bsearch(&wanted, list, count, sizeof *list, by_fingerprint) : NULL;
    return found != NULL ? *found : NULL;
}

static void compare_members(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now, Covey__Internal__V1__View *out, struct arena *arena)
{
    out->members = arena_alloc(arena, (now->n_members + 1) * sizeof *out->members);
    out->removed_members = arena_alloc(arena, (base->n_members + 1) * sizeof *out->removed_members);
    out->n_members = 0;
    for (size_t i = 0; i < now->n_members; i++) {
        const Covey__Internal__V1__ViewMember *before = member_of(base, now->members[i]->id);
        if (before == NULL || !codec_equal(&before->base, &now->members[i]->base)) {
            out->members[out->n_members++] = now->members[i];
        }
    }
    for (size_t i = 0; i < base->n_members; i++) {
        if (member_of(now, base->members[i]->id) == NULL) {
            out->removed_members[out->n_removed_members++] = base->members[i]->id;
        }
    }
}

static void compare_certificates(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now, Covey__Internal__V1__View *out, struct arena *arena)
{
    Covey__Internal__V1__ViewCertificate **before = sorted(base, arena), **after = sorted(now, arena);
    out->certificates = arena_alloc(arena, (now->n_certificates + 1) * sizeof *out->certificates);
    out->removed_certificates = arena_alloc(arena, (base->n_certificates + 1) * sizeof *out->removed_certificates);
    out->n_certificates = 0;
    for (size_t i = 0; i < now->n_certificates; i++) {
        const Covey__Internal__V1__ViewCertificate *known = certificate_of(before, base->n_certificates, now->certificates[i]->fingerprint);
        if (known == NULL || !codec_equal(&known->base, &now->certificates[i]->base)) {
            out->certificates[out->n_certificates++] = now->certificates[i];
        }
    }
    for (size_t i = 0; i < base->n_certificates; i++) {
        if (certificate_of(after, now->n_certificates, base->certificates[i]->fingerprint) == NULL) {
            out->removed_certificates[out->n_removed_certificates++] = base->certificates[i]->fingerprint;
        }
    }
}

Covey__Internal__V1__View *view_difference(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now, struct arena *arena)
{
    Covey__Internal__V1__View *out = arena_memdup(arena, now, sizeof *now);
    out->base_revision = base->revision;
    compare_members(base, now, out, arena);
    compare_certificates(base, now, out, arena);
    view_roles_difference(base, now, out, arena);
    return out;
}

static bool is_removed(const Covey__Internal__V1__View *change, uint64_t id)
{
    for (size_t i = 0; i < change->n_removed_members; i++) {
        if (change->removed_members[i] == id) {
            return true;
        }
    }
    return false;
}

static bool is_revoked(const Covey__Internal__V1__View *change, const char *fingerprint)
{
    for (size_t i = 0; i < change->n_removed_certificates; i++) {
        if (strcmp(change->removed_certificates[i], fingerprint) == 0) {
            return true;
        }
    }
    return false;
}

/* In the order of the base, what is new behind it: ids only grow. */
static void merge_members(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change, Covey__Internal__V1__View *out, struct arena *arena)
{
    out->members = arena_alloc(arena, (base->n_members + change->n_members + 1) * sizeof *out->members);
    out->n_members = 0;
    for (size_t i = 0; i < base->n_members; i++) {
        const Covey__Internal__V1__ViewMember *changed = member_of(change, base->members[i]->id);
        if (!is_removed(change, base->members[i]->id)) {
            out->members[out->n_members++] = changed != NULL ? (Covey__Internal__V1__ViewMember *)changed : base->members[i];
        }
    }
    for (size_t i = 0; i < change->n_members; i++) {
        if (member_of(base, change->members[i]->id) == NULL) {
            out->members[out->n_members++] = change->members[i];
        }
    }
}

static void merge_certificates(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change, Covey__Internal__V1__View *out, struct arena *arena)
{
    Covey__Internal__V1__ViewCertificate **before = change->n_certificates > 0 ? sorted(base, arena) : NULL, **changed = sorted(change, arena);
    out->certificates = arena_alloc(arena, (base->n_certificates + change->n_certificates + 1) * sizeof *out->certificates);
    out->n_certificates = 0;
    for (size_t i = 0; i < base->n_certificates; i++) {
        const Covey__Internal__V1__ViewCertificate *other = certificate_of(changed, change->n_certificates, base->certificates[i]->fingerprint);
        if (!is_revoked(change, base->certificates[i]->fingerprint)) {
            out->certificates[out->n_certificates++] = other != NULL ? (Covey__Internal__V1__ViewCertificate *)other : base->certificates[i];
        }
    }
    for (size_t i = 0; i < change->n_certificates; i++) {
        if (certificate_of(before, base->n_certificates, change->certificates[i]->fingerprint) == NULL) {
            out->certificates[out->n_certificates++] = change->certificates[i];
        }
    }
}

Covey__Internal__V1__View *view_merge(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change, struct arena *arena)
{
    if (base->revision != change->base_revision || base->term != change->term) {
        return NULL;
    }
    Covey__Internal__V1__View *out = arena_memdup(arena, change, sizeof *change);
    out->base_revision = 0;
    out->n_removed_members = out->n_removed_certificates = 0;
    merge_members(base, change, out, arena);
    merge_certificates(base, change, out, arena);
    view_roles_merge(base, change, out, arena);
    return out;
}

bool view_change_is_growth(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change)
{
    bool growth = change->base_revision != 0 && change->n_removed_members == 0 && change->n_removed_certificates == 0 && change->n_logins == base->n_logins &&
                  change->n_principals == 0 && change->n_removed_principals == 0 &&
                  change->cluster_certificate_generation == base->cluster_certificate_generation && change->refused_epoch == base->refused_epoch;
    for (size_t i = 0; i < change->n_members && growth; i++) {
        growth = change->members[i]->raft_role != ROLE_VOTER && change->members[i]->raft_role != ROLE_STANDBY;
    }
    for (size_t i = 0; i < change->n_certificates && growth; i++) {
        growth = change->certificates[i]->type == 2;
    }
    return growth;
}

bool view_supersedes(const Covey__Internal__V1__View *view, const Covey__Internal__V1__View *now)
{
    if (view->epoch != now->epoch && view->epoch != 0 && now->epoch != 0) {
        return view->epoch > now->epoch;
    }
    return view->term > now->term || (view->term == now->term && view->revision >= now->revision);
}
