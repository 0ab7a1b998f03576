/* Sizes as values of configuration keys. Pure. */
#ifndef COVEY_SERVER_MODEL_SIZE_TEXT_H
#define COVEY_SERVER_MODEL_SIZE_TEXT_H

#include "proto/core/core.h"

/* Returns a positive size exactly, in the largest unit that can state it: "20GiB", "1025MiB". */
const char *size_text(int64_t bytes, struct arena *arena);

#endif
