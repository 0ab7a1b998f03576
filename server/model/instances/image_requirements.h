/* The keys with which an instance records the properties requirements.* of its image. */
#ifndef COVEY_SERVER_MODEL_IMAGE_REQUIREMENTS_H
#define COVEY_SERVER_MODEL_IMAGE_REQUIREMENTS_H

#define REQUIREMENTS_PREFIX "image.requirements."
/* "v1" or "v2". Only a member knows its version, so it checks this one when it unpacks the image. */
#define REQUIRED_CGROUP_KEY REQUIREMENTS_PREFIX "cgroup"

#endif
