/* Lists of non-empty names as one legal metadata value: separated by commas, and percent-encoded. Pure. */
#ifndef COVEY_RPC_NAME_LIST_H
#define COVEY_RPC_NAME_LIST_H

#include "../core/core.h"

void name_list_add(struct buf *list, const char *name);
/* Returns a NULL-terminated array in the arena. */
char **name_list_parse(const char *text, struct arena *arena);

#endif
