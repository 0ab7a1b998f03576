/* Parses and validates the options of proxy devices. The proxy process also uses it to read addresses. Pure. */
#ifndef COVEY_SERVER_MODEL_PROXY_RULES_H
#define COVEY_SERVER_MODEL_PROXY_RULES_H

#include "server/model/device_rules.h"

enum { PROXY_PATH_BYTES_MAX = 107 };

enum proxy_protocol { PROXY_TCP, PROXY_UDP, PROXY_UNIX };

struct proxy_address {
    enum proxy_protocol protocol;
    bool v6;
    char host[46];                       /* for tcp and udp: an IP address */
    char path[PROXY_PATH_BYTES_MAX + 1]; /* for unix; a leading '@' means an abstract socket */
    const char *ports;                   /* a list (port_lists.h) in the parsed text; "" for unix */
    size_t port_count;
};

/* Parses "tcp:10.0.0.1:80-82,90", "udp:[::1]:53", "tcp::80", "unix:/run/x.sock" or "unix:@name". INVALID_ARGUMENT gives
 * the reason. */
int proxy_address_parse(const char *text, struct proxy_address *out, struct error *err);
bool proxy_address_any(const struct proxy_address *address); /* 0.0.0.0 or :: */
bool proxy_address_loopback(const struct proxy_address *address);
/* Whether the proxy listens in the instance and connects to the host. */
bool proxy_listens_inside(const struct device *device);
/* Validates the options against each other. The error does not name the device. */
int proxy_check(const struct device *device, struct error *err);

#endif
