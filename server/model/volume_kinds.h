/* What a host lists beside the kinds of covey.internal.v1.VolumeKind. */
#ifndef COVEY_SERVER_HOST_VOLUME_KINDS_H
#define COVEY_SERVER_HOST_VOLUME_KINDS_H

enum { VOLUME_IMAGE = 3 }; /* an unpacked image that instances are cloned from; its id is the fingerprint */

#endif
