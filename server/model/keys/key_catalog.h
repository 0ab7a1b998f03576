/* The list of all key tables, for the reference page and GET /1.0/metadata/configuration. */
#ifndef COVEY_SERVER_MODEL_KEY_CATALOG_H
#define COVEY_SERVER_MODEL_KEY_CATALOG_H

#include "key_table.h"

struct key_section {
    const struct key_table *table;
    const char *entity; /* Incus's name for the resource type */
    const char *group;  /* Incus's name for the group; NULL means that key_group() decides by the key */
    const char *title;
    const char *command; /* the command that sets a key; NULL for a device type */
    const char *variant; /* what the table's variants are, such as "driver" */
    bool per_variant;    /* each variant is an entity of its own, called ENTITY_VARIANT */
    /* LXD lists the same keys in the entity LXD_ENTITY-VARIANT, where its Terraform provider requires them. */
    const char *lxd_entity, *lxd_group;
};

extern const struct key_section key_sections[];
extern const size_t key_section_count;

/* The group in which the metadata lists a key. */
const char *key_group(const struct key_section *section, const struct config_key *key);

#endif
