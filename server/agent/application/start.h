/* Shared by the files of this directory. */
#ifndef COVEY_SERVER_AGENT_APPLICATION_START_H
#define COVEY_SERVER_AGENT_APPLICATION_START_H

#include <jansson.h>

#define STARTED_IMAGE_FILE "image.json" /* in APPLICATION_DIRECTORY */

/* Appends NAME=VALUE to a list of such texts, unless that has the name. */
void application__add_variable(json_t *environment, const char *pair);
/* Does so for the image's variables, and for a default PATH. */
void application__add_image_variables(json_t *environment, const json_t *image);

#endif
