/* A kind of volume that hosts list in addition to those of covey.internal.v1.VolumeKind. */
#ifndef COVEY_SERVER_MODEL_VOLUME_KINDS_H
#define COVEY_SERVER_MODEL_VOLUME_KINDS_H

enum { VOLUME_IMAGE = 3 }; /* an unpacked image that instances are cloned from; its ID is the fingerprint */

#endif
