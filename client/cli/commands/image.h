/* Finding images on covey servers and on public image servers. The caller owns all returned values. */
#ifndef COVEY_CLI_COMMANDS_IMAGE_H
#define COVEY_CLI_COMMANDS_IMAGE_H

#include "client/cli/core/cli.h"

/* The image that "REMOTE:" without a name stands for. */
#define IMAGE_DEFAULT_ALIAS "default"

/* Replaces *name, an alias or the prefix of a fingerprint, with the fingerprint to request. */
int image_find(struct cli *cli, struct covey_client *client, char **name, struct error *err);
/* With --vm, refuses the record of a container's image. */
int image_check_type(struct cli *cli, const json_t *image, struct error *err);
/* Refuses an --alias that exists, unless it may move: with --reuse, or as lxc. */
int image_check_aliases(struct cli *cli, struct covey_client *client, struct error *err);
/* Creates the alias, or moves it from another image if it may. */
int image_add_alias(struct cli *cli, struct covey_client *client, const char *name, const char *fingerprint,
                    struct error *err);
/* Builds the source with which another server fetches the image that `arg` names. *image is the image's record, or NULL
 * for an image of a public server. Both are NULL on error. */
int image_source(struct cli *cli, const char *arg, json_t **source, json_t **image, struct error *err);
/* Lists the newest version of each image of a public server. *images may be set even after an error. */
int image_server_list(const char *server, json_t **images, struct error *err);
/* Finds an image by alias or fingerprint prefix, and prefers this machine's architecture. An alias names two images;
 * `for_machine` selects that of a virtual machine. */
int image_server_find(const char *server, const char *name, bool for_machine, json_t **image, struct error *err);

#endif
