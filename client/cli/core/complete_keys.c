/* See complete_keys.h. */
#include "complete_keys.h"

#include "server/model/keys/cluster_group_keys.h"
#include "server/model/networks/balancer_rules.h"
#include "server/model/networks/zone_keys.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static const struct key_table *table_of_command(const char *command)
{
    static const struct {
        const char *prefix;
        const struct key_table *table;
    } tables[] = {
        {"cluster group ", &cluster_group_keys},
        {"cluster ", &member_keys},
        {"network acl ", &user_only_keys},
        {"network forward ", &user_only_keys},
        {"network load-balancer ", &balancer_keys},
        {"network peer ", &user_only_keys},
        {"network zone record ", &user_only_keys},
        {"network zone ", &zone_keys},
        {"network ", &network_keys},
        {"project ", &project_keys},
        {"storage volume ", &volume_keys},
        {"storage ", &pool_keys},
    };
    if (strstr(command, " device ") != NULL || str_prefix(command, "image ")) {
        return NULL; /* the options depend on the device's type, and images have no table */
    }
    for (size_t i = 0; i < countof(tables); i++) {
        if (str_prefix(command, tables[i].prefix)) {
            return tables[i].table;
        }
    }
    return &instance_keys; /* config, profile, and the flag -c of launch and the like */
}

static void offer_word(const char *name, size_t length, const char *separator, const char *value, const char *typed,
                       FILE *out)
{
    char *word = xasprintf("%.*s%s%s", (int)length, name, separator, value);
    if (str_prefix(word, typed)) {
        fprintf(out, "%s\n", word);
    }
    free(word);
}

static void offer_key(const struct config_key *key, const char *typed, bool with_value, FILE *out)
{
    const size_t length = strcspn(key->name, "*");
    const bool takes_value = with_value && key->name[length] == '\0';
    if (!takes_value || strncmp(typed, key->name, length) != 0 || typed[length] != '=') {
        offer_word(key->name, length, takes_value ? "=" : "", "", typed, out);
        return;
    }
    const char *values = key->type->kind == VALUE_BOOL ? "true false" : key->type->choices;
    char value[WORD_BYTES_MAX];
    while (words_next(&values, value)) {
        offer_word(key->name, length, "=", value, typed, out);
    }
}

void complete_keys(const char *command, bool server, const char *typed, bool with_value, FILE *out)
{
    const struct key_table *table = server ? &server_keys : table_of_command(command);
    for (size_t i = 0; table != NULL && i < table->count; i++) {
        const struct config_key *key = &table->keys[i];
        const char *star = strchr(key->name, '*');
        /* Neighbours such as tunnel.*.local and tunnel.*.remote would offer the same prefix again. */
        const bool repeats =
            i > 0 && star != NULL && strncmp(key[-1].name, key->name, (size_t)(star - key->name) + 1) == 0;
        if (key->effect != KEY_REFUSED && !repeats) {
            offer_key(key, typed, with_value, out);
        }
    }
}
