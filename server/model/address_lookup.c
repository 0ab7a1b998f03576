/* See address_lookup.h. */
#include "address_lookup.h"

#include "known_hosts.h"
#include "proto/core/core.h"
#include <stdlib.h>
#include <string.h>

int address_lookup(const char *canonical, struct addrinfo **out)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    const char *colon = strrchr(canonical, ':');
    const int brackets = canonical[0] == '[' ? 1 : 0;
    *out = NULL;
    if (colon == NULL) {
        return EAI_NONAME;
    }
    char *host = xasprintf("%.*s", (int)(colon - canonical) - 2 * brackets, canonical + brackets);
    const int code = known_hosts_lookup(host, colon + 1, &hints, out);
    free(host);
    return code;
}
