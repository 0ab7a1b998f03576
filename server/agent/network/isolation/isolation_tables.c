/* Makes the tables match the records. A change of NICs is a patch, whose cost does not depend on the other NICs. A
 * change of the policy or the networks, and a patch that fails, replace the tables. */
#include "isolation_private.h"

#include "proto/core/cleanup.h"

#include <stdlib.h>
#include <string.h>

/* The chains and sets of a project outlast its NICs, until this many elements more than remain have been removed. */
enum { REMOVALS_MAX = 10000 };

struct nic_list {
    const IsolatedNic **items;
    size_t count;
};

static struct nft_table table_of(const struct isolation *isolation, enum isolation_table table)
{
    return (struct nft_table){table == TABLE_BRIDGE ? "bridge" : "inet", isolation->table};
}

static bool is_isolated(const struct isolation *isolation, const struct nic_record *record)
{
    return record != NULL && json_object_get(isolation->projects, record->nic->project) != NULL;
}

static const char *element_id(const struct nic_element *element, struct arena *arena)
{
    return arena_printf(arena, "%s %s %s", element->branch.map, element->key,
                        element->target != NULL ? element->target : "");
}

void isolation__count(struct isolation *isolation, const struct nic_record *record, int change)
{
    struct nic_element elements[NIC_ELEMENTS_MAX];
    if (!is_isolated(isolation, record) || isolation->outdated) {
        return;
    }
    const size_t count = isolation__list_elements(record->nic, &isolation->pending, elements);
    json_object_set_new(isolation->changed, record->id, json_true());
    for (size_t i = 0; i < count; i++) {
        const char *id = element_id(&elements[i], &isolation->pending);
        const json_int_t uses = json_integer_value(json_object_get(isolation->uses, id)) + change;
        json_object_set_new(isolation->uses, id, json_integer(uses));
        if (uses == 0) {
            isolation->released =
                arena_grow(&isolation->pending, isolation->released, isolation->released_count, sizeof elements[i]);
            isolation->released[isolation->released_count++] = elements[i];
        }
    }
}

static void add_record(struct isolation *isolation, const struct nic_record *record, struct nic_list *list)
{
    if (is_isolated(isolation, record)) {
        list->items = arena_grow(&isolation->pending, (void *)list->items, list->count, sizeof(void *));
        list->items[list->count++] = record->nic;
    }
}

/* ---- patching ---- */

static int patch_table(struct isolation *isolation, enum isolation_table table, const struct nic_list *nics,
                       struct error *err)
{
    struct nft_branch *removed = arena_alloc(&isolation->pending, (isolation->released_count + 1) * sizeof *removed);
    size_t count = 0;
    for (size_t i = 0; i < isolation->released_count; i++) {
        const struct nic_element *element = &isolation->released[i];
        const char *id = element_id(element, &isolation->pending);
        const json_t *uses = json_object_get(isolation->uses, id);
        if (element->table == table && uses != NULL && json_integer_value(uses) == 0) {
            removed[count++] = element->branch;
            json_object_del(isolation->uses, id);
        }
    }
    if (nics->count == 0 && count == 0) {
        return STATUS_OK;
    }
    struct buf body = {0};
    if (nics->count > 0 && !isolation__format_nics(isolation, table, nics->items, nics->count, &body)) {
        buf_free(&body);
        return error_set(err, STATUS_ABORTED, "NICs of two projects have the same MAC address");
    }
    isolation->removals += count;
    const int status = nft__patch_table(table_of(isolation, table), body.data, removed, count, err);
    buf_free(&body);
    return status;
}

static int patch_tables(struct isolation *isolation, struct error *err)
{
    struct nic_list nics = {0};
    const char *id = NULL;
    const json_t *value = NULL;
    json_object_foreach(isolation->changed, id, value)
    {
        add_record(isolation, isolation__find(isolation, id), &nics);
    }
    if (patch_table(isolation, TABLE_INET, &nics, err) != STATUS_OK) {
        return (int)err->code;
    }
    return patch_table(isolation, TABLE_BRIDGE, &nics, err);
}

/* ---- replacing ---- */

/* The ports come last, so that they win a conflict. */
static struct nic_list count_all(struct isolation *isolation)
{
    const struct nic_record *const lists[] = {isolation->overlay_nics, isolation->ports};
    struct nic_list nics = {0};
    json_object_clear(isolation->uses);
    isolation->outdated = isolation->has_conflict = false;
    isolation->removals = 0;
    for (size_t i = 0; i < 2; i++) {
        for (const struct nic_record *record = lists[i]; record != NULL; record = record->hh.next) {
            isolation__count(isolation, record, +1);
            add_record(isolation, record, &nics);
        }
    }
    return nics;
}

/* A host without NICs of isolated projects has no tables. */
static int replace_tables(const struct networks *all, struct error *err)
{
    struct isolation *isolation = all->isolation;
    const struct nic_list nics = count_all(isolation);
    const bool is_needed = nics.count > 0 && !all->down;
    for (enum isolation_table table = 0; table < TABLE_COUNT && (is_needed || isolation->may_exist); table++) {
        struct buf body = {0};
        free(isolation->hooks[table]);
        isolation->hooks[table] = is_needed ? isolation__format_hooks(all, table) : NULL;
        isolation->may_exist = true;
        if (is_needed) {
            isolation->has_conflict |= !isolation__format_nics(isolation, table, nics.items, nics.count, &body);
            buf_puts(&body, isolation->hooks[table]);
        }
        const int status = nft__replace_table(table_of(isolation, table), body.data, err);
        buf_free(&body);
        if (status != STATUS_OK) {
            return status;
        }
    }
    isolation->may_exist = is_needed;
    return STATUS_OK;
}

static bool can_patch(const struct networks *all)
{
    const struct isolation *isolation = all->isolation;
    bool can = !isolation->outdated && !isolation->has_conflict && !all->down &&
               isolation->removals <= REMOVALS_MAX + json_object_size(isolation->uses);
    for (enum isolation_table table = 0; table < TABLE_COUNT && can; table++) {
        AUTO(free_memory) char *hooks = isolation__format_hooks(all, table);
        can = str_eq(hooks, isolation->hooks[table]);
    }
    return can;
}

static int update_tables(const struct networks *all, struct error *err)
{
    struct isolation *isolation = all->isolation;
    struct error patching = ERROR_INIT;
    if (!isolation->may_exist && !isolation->outdated && json_object_size(isolation->changed) == 0) {
        return STATUS_OK;
    }
    if (can_patch(all) && patch_tables(isolation, &patching) == STATUS_OK && json_object_size(isolation->uses) > 0) {
        return STATUS_OK;
    }
    if (patching.code != STATUS_OK) {
        log_info("network.isolation", "patch=\"%s\"", patching.text);
    }
    return replace_tables(all, err);
}

int isolation__apply(const struct networks *all, struct error *err)
{
    struct isolation *isolation = all->isolation;
    struct condition condition = {.kind = WARNING_NETWORK_RULES, .object = CONDITION_HOST, .part = "isolation"};
    const int status = update_tables(all, err);
    isolation->outdated = status != STATUS_OK;
    json_object_clear(isolation->changed);
    arena_clear(&isolation->pending);
    isolation->released = NULL;
    isolation->released_count = 0;
    if (status == STATUS_OK) {
        condition_clear(&condition);
        return STATUS_OK;
    }
    error_prefix(err, "The isolation of restricted projects is not applied");
    condition.cause = err->text;
    condition_set(&condition);
    return status;
}

void isolation__repair(const struct networks *all, bool verify)
{
    struct isolation *isolation = all->isolation;
    struct error err = ERROR_INIT; /* It becomes a condition. */
    for (enum isolation_table table = 0; table < TABLE_COUNT && verify && isolation->may_exist; table++) {
        size_t rules = 0;
        if (nft__count_rules(table_of(isolation, table), &rules, ERROR_IGNORED) != STATUS_OK || rules == 0) {
            isolation->outdated = true;
        }
    }
    if (isolation->outdated) {
        isolation__apply(all, &err);
    }
}
