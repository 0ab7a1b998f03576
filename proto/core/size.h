/* Sizes as users write them. Pure. */
#ifndef COVEY_CORE_SIZE_H
#define COVEY_CORE_SIZE_H

#include <stdint.h>

/* Parses "512MiB", "1GB" or "2048" into bytes. Returns 0, or -1 if the text is NULL, invalid or too large. */
int size_parse(const char *text, int64_t *bytes);

#endif
