/* See key_owners.h. */
#include "key_owners.h"

#include "key_catalog.h"
#include "key_hints.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { OWNERS_MAX = 3 };

/* The entities of key_sections[] in a sentence. The other ones have few keys of their own. */
static const char *const owners[][2] = {
    {"instance", "instances"},     {"server", "the server"},      {"project", "projects"},
    {"cluster", "members"},        {"network", "networks"},       {"storage", "storage pools"},
    {"storage_volume", "volumes"}, {"network_zone", "DNS zones"},
};

static const struct key_section *find_section(const char *entity)
{
    size_t at = 0;
    while (!str_eq(key_sections[at].entity, entity)) {
        at++;
        covey_assert(at < key_section_count);
    }
    return &key_sections[at];
}

static bool offers(const struct key_table *table, const char *name)
{
    const struct config_key *key = key_find(table, NULL, name);
    return key != NULL && key->effect != KEY_REFUSED && !str_prefix(name, "volatile.") && !str_prefix(name, "user.");
}

char *key_owners_advice(const struct key_table *table, const char *name, const char *verb)
{
    if (str_eq(name, "description")) {
        return table == find_section("server")->table
                   ? xasprintf("for the description of an instance, use \"covey config %s INSTANCE --property\"", verb)
                   : xstrdup("the description is a property and not a key, so add --property");
    }
    struct buf text = {0};
    size_t count = 0;
    for (size_t i = 0; i < countof(owners) && count < OWNERS_MAX; i++) {
        const struct key_section *section = find_section(owners[i][0]);
        const char *set = strstr(section->command, " set");
        if (section->table != table && offers(section->table, name)) {
            buf_printf(&text, "%s of %s (\"%.*s %s%s\")", count++ == 0 ? "it is a key" : " and", owners[i][1],
                       (int)(set - section->command), section->command, verb, set + strlen(" set"));
        }
    }
    return count > 0 ? buf_take(&text) : NULL;
}

int key_hint_name(const struct key_table *table, const char *variant, const char *name, struct error *err)
{
    char *elsewhere = key_owners_advice(table, name, "set");
    const int status = key_hint_spelling(table, variant, name, elsewhere, err);
    free(elsewhere);
    return status;
}
