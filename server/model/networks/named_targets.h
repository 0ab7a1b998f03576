/* Targets of forwards and backends of load balancers that name an instance instead of an address. Pure.
 *
 * The functions take the stored JSON of a forward or a load balancer. Each `target_address` in it is what clients see.
 * If any is a name, the content also has what the names stand for, as the table networks_targets has it:
 *
 *     "targets": {"web1": {"id": 12, "address": "10.0.0.5"}, "shop/web2": {"id": 0, "address": ""}}
 */
#ifndef COVEY_SERVER_MODEL_NAMED_TARGETS_H
#define COVEY_SERVER_MODEL_NAMED_TARGETS_H

#include <jansson.h>

/* Whether the text has the form INSTANCE or PROJECT/INSTANCE, which no address has. Takes NULL. */
bool target_is_name(const char *text);
/* Each returns a new array of the objects in `content` that have a `target_address`, or one that is a name. */
json_t *targets_find_all(const json_t *content);
json_t *targets_find_named(const json_t *content);
/* Replaces each name with its address, which is empty if the instance has none. */
void targets_substitute(json_t *content);
/* Does that, and removes the targets without an address and the ports that are left without a target. */
void targets_resolve(json_t *content);
/* Removes the targets in `ended`, which are from targets_find_named(), and the ports that are left without a target. */
void targets_withdraw(json_t *content, const json_t *ended);

#endif
