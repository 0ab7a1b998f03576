/* get, set and unset with --property: the fields of an object outside its `config`, such as its description. The first
 * argument names the object, and the others are those of the command without the flag. */
#ifndef COVEY_CLI_COMMANDS_PROPERTY_H
#define COVEY_CLI_COMMANDS_PROPERTY_H

#include "client/cli/core/cli.h"

int property_get(struct cli *cli, const struct noun *noun, struct error *err);
/* These two change texts and switches. `edit` changes the lists. */
int property_set(struct cli *cli, const struct noun *noun, struct error *err);
int property_unset(struct cli *cli, const struct noun *noun, struct error *err);

/* Whether the object has a property of this name, but no such key. */
bool property_is_meant(const json_t *record, const char *name);
/* Prints a warning if `get` without the flag has found no key, but the object has such a property. */
void property_warn_if_meant(const json_t *record, const char *name);

#endif
