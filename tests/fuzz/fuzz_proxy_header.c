/* The header of the PROXY protocol, versions 1 and 2. */
#include "fuzz.h"
#include "server/core/listener/proxy_header.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char peer[PROXY_PEER_BYTES] = "", again[PROXY_PEER_BYTES] = "";
    size_t header = 0;
    if (proxy_header_read(data, len, &header, peer) != PROXY_WHOLE) {
        return 0;
    }
    must(header > 0 && header <= len && str_plain(peer));
    /* The result must not depend on how the bytes arrive. */
    const size_t whole = header;
    must(proxy_header_read(data, whole - 1, &header, again) == PROXY_SHORT);
    must(proxy_header_read(data, whole, &header, again) == PROXY_WHOLE && header == whole && str_eq(peer, again));
    return 0;
}
