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

bool volume_source_valid(const char *source)
{
    for (const char *at = strchr(source, '/'); at != NULL; at = strchr(at + 1, '/')) {
        const size_t length = strcspn(at + 1, "/");
        if ((length == 1 || length == 2) && strspn(at + 1, ".") == length) {
            return false;
        }
    }
    return true;
}
