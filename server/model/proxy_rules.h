/* Devices of type proxy: what their options say. Pure; the helper that serves them reads addresses with it too. Thread: any. */
#ifndef COVEY_SERVER_HOST_PROXY_RULES_H
#define COVEY_SERVER_HOST_PROXY_RULES_H

#include "device_rules.h"

enum { PROXY_PATH_BYTES_MAX = 107 };

enum proxy_protocol { PROXY_TCP, PROXY_UDP, PROXY_UNIX };

struct proxy_address {
    enum proxy_protocol protocol;
    bool v6;
    bool any_family;                     /* the address was left out; `host` is 0.0.0.0 */
    char host[46];                       /* of tcp and udp: an IP address */
    char path[PROXY_PATH_BYTES_MAX + 1]; /* of unix; one that begins with '@' has no file */
    const char *ports;                   /* a list (port_lists.h) in the parsed text; "" for unix */
    size_t port_count;
};

/* "tcp:10.0.0.1:80-82,90", "udp:[::1]:53", "tcp::80", "unix:/run/x.sock", "unix:@name". INVALID_ARGUMENT says what is wrong. */
int proxy_address_parse(const char *text, struct proxy_address *out, struct error *err);
bool proxy_address_any(const struct proxy_address *address); /* 0.0.0.0 or :: */
bool proxy_address_loopback(const struct proxy_address *address);
/* Whether it listens in the instance, and connects to the host. */
bool proxy_listens_inside(const struct device *device);
/* The whole device, but for the values of single options; the error names no device. */
int proxy_check(const struct device *device, struct error *err);

#endif
