/* Finds the host UID of a container's root user. Pure. */
#include "guest.h"
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

bool guest_root_uid(const char *uid_map, uint32_t *uid)
{
    for (const char *line = uid_map; *line != '\0';) {
        uint32_t inside, outside, count;
        if (sscanf(line, "%" SCNu32 " %" SCNu32 " %" SCNu32, &inside, &outside, &count) == 3 && inside == 0 &&
            count > 0) {
            *uid = outside;
            return true;
        }
        line += strcspn(line, "\n");
        line += *line == '\n';
    }
    return false;
}
