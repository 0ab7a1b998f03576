/* GET /1.0/metadata/configuration: the key tables in the shape that Incus serves, and those of networks and
 * storage also under LXD's names. The response is the same on every member of one version, and reads no state. */
#include "server.h"

#include "server/model/keys/key_catalog.h"
#include <string.h>

static void set_text(json_t *object, const char *name, const char *text)
{
    if (!str_empty(text)) {
        json_object_set_new(object, name, json_string(text));
    }
}

static json_t *word_array(const char *list)
{
    json_t *array = json_array();
    char word[WORD_BYTES_MAX];
    while (words_next(&list, word)) {
        json_array_append_new(array, json_string(word));
    }
    return array;
}

/* Incus knows fewer types. The field `format` has the exact one. */
static const char *incus_type(enum value_kind kind)
{
    switch (kind) {
    case VALUE_BOOL:
    case VALUE_INTEGER:
        return value_kind_name(kind);
    case VALUE_LINES:
    case VALUE_SCRIPTLET:
        return "blob";
    default:
        return "string";
    }
}

static void describe_values(json_t *out, const struct value_type *type, struct arena *arena)
{
    set_text(out, "type", incus_type(type->kind));
    set_text(out, "format", value_kind_name(type->kind));
    json_object_set_new(out, "choices", word_array(type->choices));
    if (type->kind == VALUE_INTEGER && type->min != INT64_MIN) {
        set_text(out, "minimum", arena_printf(arena, "%lld", (long long)type->min));
    }
    if (type->kind == VALUE_INTEGER && type->max != INT64_MAX) {
        set_text(out, "maximum", arena_printf(arena, "%lld", (long long)type->max));
    }
}

static json_t *describe_key(const struct key_section *section, const struct config_key *key, struct arena *arena)
{
    static const char *const effects[] = {
        [KEY_LIVE] = "live", [KEY_NEXT_START] = "start", [KEY_AT_CREATION] = "creation", [KEY_IGNORED] = "never"};
    /* The first sentence is the summary, and the others are the details. */
    const char *end = strstr(key->description, ". ");
    const size_t summary = end != NULL ? (size_t)(end - key->description) : strlen(key->description) - strlen(".");
    json_t *out =
        json_pack("{s:s%, s:s, s:b, s:b}", "shortdesc", key->description, summary, "longdesc",
                  end != NULL ? end + strlen(". ") : "", "fixed", key->fixed, "secret", key_is_secret(key, NULL));
    describe_values(out, key->type, arena);
    set_text(out, "default", key->fallback);
    set_text(out, "defaultdesc", key->fallback != NULL ? arena_printf(arena, "`%s`", key->fallback) : NULL);
    set_text(out, "liveupdate", key->effect == KEY_LIVE ? "yes" : "no");
    set_text(out, "applies", effects[key->effect]);
    set_text(out, "scope", key->local ? "local" : "global");
    set_text(out, "required", key->required ? "yes" : NULL);
    set_text(out, "condition", key->instance_only ? "not in profiles" : NULL);
    if (key->only != NULL && !section->per_variant) {
        json_object_set_new(out, "variants", word_array(key->only));
    }
    return out;
}

/* The member `name` of an object. If there is none, `empty` becomes that member; otherwise it is released. */
static json_t *get_or_add(json_t *object, const char *name, json_t *empty)
{
    if (json_object_get(object, name) == NULL) {
        json_object_set(object, name, empty);
    }
    json_decref(empty);
    return json_object_get(object, name);
}

/* With a NULL `only_group`, each key is in the group that Incus has for it. */
static void add_entity(json_t *configs, const char *name, const char *only_group, const struct key_section *section,
                       const char *variant, struct arena *arena)
{
    json_t *entity = get_or_add(configs, name, json_object());
    for (size_t i = 0; i < section->table->count; i++) {
        const struct config_key *key = &section->table->keys[i];
        if (key->effect != KEY_REFUSED && key_has_variant(key, variant)) {
            const char *group_name = only_group != NULL ? only_group : key_group(section, key);
            json_t *group = get_or_add(entity, group_name, json_pack("{s:[]}", "keys"));
            json_array_append_new(json_object_get(group, "keys"),
                                  json_pack("{s:o}", key->name, describe_key(section, key, arena)));
        }
    }
}

int server__get_key_metadata(struct rpc_call *call, const Covey__V1__GetConfigurationMetadataRequest *request,
                             Covey__V1__ConfigurationMetadata **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    json_t *configs = json_object(), *metadata = json_pack("{s:o}", "configs", configs);
    for (size_t i = 0; i < key_section_count; i++) {
        const struct key_section *section = &key_sections[i];
        if (!section->per_variant) {
            add_entity(configs, section->entity, NULL, section, NULL, arena);
            continue;
        }
        char variant[WORD_BYTES_MAX];
        for (const char *rest = section->table->variants; words_next(&rest, variant);) {
            add_entity(configs, arena_printf(arena, "%s_%s", section->entity, variant), NULL, section, variant, arena);
            add_entity(configs, arena_printf(arena, "%s-%s", section->lxd_entity, variant), section->lxd_group, section,
                       variant, arena);
        }
    }
    *response = (Covey__V1__ConfigurationMetadata *)codec_from_json(&covey__v1__configuration_metadata__descriptor,
                                                                    metadata, arena, err);
    json_decref(metadata);
    return *response != NULL ? STATUS_OK : (int)err->code;
}
