/* The filters of `list` and `image list`, as lxc understands them. An object must match all filters. Pure.
 *
 * KEY=VALUE compares a field, a configuration key or an image property. Each part of a key may be abbreviated
 * ("s.priv"), and the value may be a regular expression. A filter without "=" is about the name. */
#ifndef COVEY_CLI_FILTER_H
#define COVEY_CLI_FILTER_H

#include "cli.h"

/* type, status, state, architecture, location, ipv4 and ipv6 take comma-separated alternatives. */
bool filters_match_instance(const json_t *instance, char **filters, int count);
/* Whether the state of the instance is unknown, and it matches all filters that are not about that state. */
bool filters_may_match_unknown(const json_t *instance, char **filters, int count);
/* Whether a filter is about addresses, which only the full form of an instance has. */
bool filters_need_state(char **filters, int count);
bool filters_match_image(const json_t *image, char **filters, int count);

#endif
