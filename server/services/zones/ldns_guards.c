/* See ldns_guards.h. */
#include "ldns_guards.h"

#include <ctype.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>

enum { PARAMETER_HEADER_BYTES = 4 }; /* the key and the length of a parameter of SVCB or HTTPS */

static bool has_field(uint16_t type, ldns_rdf_type kind)
{
    const ldns_rr_descriptor *descriptor = ldns_rr_descript(type);
    for (size_t i = 0; descriptor->_type == type && i < descriptor->_maximum; i++) {
        if (ldns_rr_descriptor_field_type(descriptor, i) == kind) {
            return true;
        }
    }
    return false;
}

static bool has_unsafe_parser(uint16_t type)
{
    return has_field(type, LDNS_RDF_TYPE_NSEC) ||     /* needs 256 KiB of stack, more than a worker thread has */
           has_field(type, LDNS_RDF_TYPE_WKS) ||      /* calls getservbyname(), which is not thread-safe */
           has_field(type, LDNS_RDF_TYPE_IPSECKEY) || /* leaks parts of an invalid value */
           has_field(type, LDNS_RDF_TYPE_AMTRELAY);   /* leaks the relay of every value */
}

/* ldns leaks a certificate type that is 0 in its lowest 16 bits. */
static bool has_certificate_type(const char *value)
{
    const unsigned long number = strtoul(value, NULL, 10);
    return isalpha((unsigned char)*value) || (isdigit((unsigned char)*value) && number >= 1 && number <= UINT16_MAX);
}

/* ldns writes past its buffer for an address of exactly INET6_ADDRSTRLEN characters, one more than any valid one. */
static bool has_overlong_address(const char *value)
{
    for (const char *before = strpbrk(value, "=\","); before != NULL; before = strpbrk(before + 1, "=\",")) {
        if (strspn(before + 1, "0123456789abcdefABCDEF:.") == INET6_ADDRSTRLEN) {
            return true;
        }
    }
    return false;
}

int guard_entry_type(uint16_t type, struct error *err)
{
    return has_unsafe_parser(type) ? error_set(err, STATUS_INVALID_ARGUMENT, "the type is not supported") : STATUS_OK;
}

int guard_entry_text(uint16_t type, const char *value, struct error *err)
{
    if (has_field(type, LDNS_RDF_TYPE_CERT_ALG) && !has_certificate_type(value)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the certificate type must be a name or a number from 1 to %d",
                         UINT16_MAX);
    }
    if (has_field(type, LDNS_RDF_TYPE_SVCPARAMS) && has_overlong_address(value)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "an address is too long");
    }
    return STATUS_OK;
}

/* ldns has sorted the parameters by key. */
static bool repeats_key(const ldns_rdf *parameters)
{
    const uint8_t *data = ldns_rdf_data(parameters);
    int previous = -1;
    for (size_t at = 0; at + PARAMETER_HEADER_BYTES <= ldns_rdf_size(parameters);
         at += PARAMETER_HEADER_BYTES + (size_t)ldns_read_uint16(data + at + 2)) {
        if (ldns_read_uint16(data + at) == previous) {
            return true;
        }
        previous = ldns_read_uint16(data + at);
    }
    return false;
}

int guard_parsed_entry(const ldns_rr *parsed, struct error *err)
{
    for (size_t i = 0; i < ldns_rr_rd_count(parsed); i++) {
        const ldns_rdf *field = ldns_rr_rdf(parsed, i);
        if (ldns_rdf_get_type(field) == LDNS_RDF_TYPE_SVCPARAMS && repeats_key(field)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "each parameter may appear only once");
        }
    }
    return STATUS_OK;
}
