/* The format in which EDK II stores UEFI variables. Numbers are little-endian. */
#ifndef COVEY_SERVER_MODEL_UEFI_STORE_H
#define COVEY_SERVER_MODEL_UEFI_STORE_H

#define GLOBAL_GUID "\x61\xdf\xe4\x8b\xca\x93\xd2\x11\xaa\x0d\x00\xe0\x98\x03\x2b\x8c"
#define AUTHENTICATED_STORE_GUID "\x78\x2c\xf3\xaa\x7b\x94\x9a\x43\xa1\x80\x2e\x14\x4e\xc3\x77\x92"

enum { GUID_BYTES = 16 };
enum { SIGNATURE_AT = 40, STORE_AT = 72, STORE_SIZE_AT = 88, VARIABLES_AT = 100 }; /* in the file */
/* in a variable */
enum { STATE_AT = 2, ATTRIBUTES_AT = 4, NAME_SIZE_AT = 36, DATA_SIZE_AT = 40, GUID_AT = 44, NAME_AT = 60 };
enum { STATE_ADDED = 0x3f, STATE_BEING_REPLACED = 0x3e, STATE_HEADER_UNWRITTEN = 0xff };

#endif
