/* A container's metadata.yaml and template files. Any thread; runs a helper. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_TEMPLATES_H
#define COVEY_SERVER_AGENT_INSTANCE_TEMPLATES_H

#include "server/agent/system/specs.h"

/* Before a start: renders the templates of the instance's image. Those of a virtual machine go into its run-time
 * directory, for the guest agent. Appends the volatile keys that the start consumes. */
int templates__apply(struct host *host, const InstanceSpec *spec, const char *volume, struct volatile_key **keys,
                     size_t *key_count, struct error *err);

int templates__get_metadata(struct host *host, const InstanceSpec *spec, struct arena *arena,
                            Covey__V1__GetInstanceMetadataResponse **out, struct error *err);
int templates__update_metadata(struct host *host, const Covey__Internal__V1__UpdateMetadataRequest *request,
                               struct error *err);
int templates__list(struct host *host, const InstanceSpec *spec, struct arena *arena,
                    Covey__V1__ListInstanceTemplatesResponse **out, struct error *err);
int templates__read(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct arena *arena,
                    ProtobufCBinaryData *out, struct error *err);
int templates__write(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct error *err);
int templates__remove(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct error *err);

#endif
