/* The ARP and neighbor discovery frames that any host on a member's link can send. */
#include "fuzz.h"
#include "server/agent/network/neighbor_frames.h"

#include <sys/socket.h>

static void read_as(int family, const uint8_t *data, size_t len)
{
    static const struct neighbor_link link = {.hwaddr = {2, 0, 0, 0, 0, 1}};
    uint8_t frame[NEIGHBOR_FRAME_BYTES_MAX];
    struct neighbor_message message, again;
    neighbor_parse(family, data, len, &message);
    must(message.target.family == family);
    /* A socket delivers only the beginning of a long frame. */
    neighbor_parse(family, data, len < sizeof frame ? len : sizeof frame, &again);
    must(again.kind == message.kind);
    if (message.kind != NEIGHBOR_ADVERT) {
        return;
    }
    neighbor_parse(family, frame, neighbor_write_advert(&link, &message.target, &message.advert, true, frame), &again);
    must(again.kind == NEIGHBOR_ADVERT && memcmp(&again.advert, &message.advert, sizeof again.advert) == 0);
    must(memcmp(again.target.address, message.target.address, sizeof again.target.address) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    read_as(AF_INET, data, len);
    read_as(AF_INET6, data, len);
    return 0;
}
