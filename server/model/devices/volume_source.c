/* See volume_source.h. */
#include "volume_source.h"

#include <string.h>

bool volume_source_names(const char *source, const char *volume)
{
    return source != NULL && strcspn(source, "/") == strlen(volume) && strncmp(source, volume, strlen(volume)) == 0;
}

const char *volume_source_subpath(const char *source)
{
    return source + strcspn(source, "/");
}
