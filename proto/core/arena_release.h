/* Lets an arena own references and other resources. */
#ifndef COVEY_PROTO_CORE_ARENA_RELEASE_H
#define COVEY_PROTO_CORE_ARENA_RELEASE_H

#include "core.h"

/* Like arena_alloc(). arena_clear() calls `release` with the memory, which must not use the arena's other memory. */
void *arena_alloc_released(struct arena *arena, size_t size, void (*release)(void *memory));

#endif
