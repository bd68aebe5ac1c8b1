// The PEM files of a TLS identity, which may be replaced while we run. Files that don't make a
// working pair are not taken: the last good ones stay, since a rotation writes one file after the
// other. A file may hold certificates that follow one another (renew.h): the one whose turn it
// is is taken. Not locked; blocking reads of small local files.
#ifndef NODELINK_COMMON_TLS_TLS_FILES_H
#define NODELINK_COMMON_TLS_TLS_FILES_H

#include <stddef.h>
#include <stdint.h>

#include "common/tls/verify.h"

struct nl_tls_files;

enum nl_tls_file { NL_TLS_CA, NL_TLS_CERT, NL_TLS_KEY, NL_TLS_FILES };

// Texts that were checked; NULL: no such file was named. Borrowed until the next reload or close.
struct nl_tls_pem {
    const char *ca, *cert, *key;
};

// Reads and checks the files; each path may be NULL, but a certificate needs its key. NL_EIO:
// can't be read; NL_EPERM: group or others have access to the key file; NL_EINVAL: not PEM, or key
// and certificate don't belong together; NL_ENOMEM; with a sentence in error_text.
int nl_tls_files_open(const char *ca_file, const char *cert_file, const char *key_file,
                      struct nl_tls_files **ret, char *error_text, size_t error_size);
// Like nl_tls_files_open, for texts that were read and checked before. A reload never changes them.
// NL_ENOMEM.
int nl_tls_files_from_pem(const struct nl_tls_pem *pem, struct nl_tls_files **ret);
void nl_tls_files_close(struct nl_tls_files *files);  // NULL is allowed
// Reads the files again if they changed, or in any case with `force`. NL_OK: *ret_new says whether
// they hold something new. Otherwise as from nl_tls_files_open, and the last good ones stay. For
// guarded files, `force` only reports that they were rejected; see nl_tls_files_read_held.
int nl_tls_files_reload(struct nl_tls_files *files, bool force, bool *ret_new, char *error_text,
                        size_t error_size);
// Returns a number that changes when one of the files does, without reading them. Returns 0 while a
// file is so new that its next change might go unnoticed.
uint64_t nl_tls_files_version(const char *cert_file, const char *key_file);
// Would nl_tls_files_open take them? paths by nl_tls_file, each may be NULL. The same errors, and
// *ret_file is the file that text speaks of. After NL_OK text is "", or says why others may refuse
// the certificate all the same: its dates, its way to the CA.
int nl_tls_files_check(const char *const paths[NL_TLS_FILES], enum nl_tls_file *ret_file,
                       char *text, size_t size);
// Like nl_tls_files_check, for a node that other nodes reach at `hosts`. After NL_OK, *ret_result
// says whether they would accept the certificate.
int nl_tls_files_check_node(const char *const paths[NL_TLS_FILES], const char *const *hosts,
                            size_t n_hosts, enum nl_tls_file *ret_file,
                            enum nl_tls_result *ret_result, char *text, size_t size);
// For the check of settings, before anything is opened. NL_EPERM with a sentence if group or others
// have access to the key; NL_OK too for NULL and for a file that isn't there.
int nl_tls_key_check(const char *path, char *error_text, size_t error_size);
// From when and until when the file's first certificate is valid, in seconds of the wall clock; of
// several that follow one another, until when the last one is. NL_EIO; NL_EINVAL, also for a
// guarded certificate file that is not in use.
int nl_tls_cert_times(const char *path, uint64_t *ret_from_s, uint64_t *ret_until_s);
// The same for a CA file. An intermediate CA expires with the first CA above it that does.
int nl_tls_ca_times(const char *path, uint64_t *ret_from_s, uint64_t *ret_until_s);
// Is one of these certificates for clients only (nl_tls_clients_only)?
bool nl_tls_pem_clients_only(const char *pem);
struct nl_tls_der {
    const unsigned char *data;
    size_t len;
};
// Does a client's certificate, with those behind it, lead to one in `ca`, now and for this use?
bool nl_tls_client_ok(const char *ca, const struct nl_tls_der *certs, size_t n);
struct nl_tls_pem nl_tls_files_pem(const struct nl_tls_files *files);
const char *nl_tls_files_path(const struct nl_tls_files *files, enum nl_tls_file file);

// ---- a node's own files ----------------------------------------------------

enum { NL_TLS_HOSTS_MAX = 2 };

// Makes all later users of this certificate and key share one copy of the files, so that a node
// presents the same certificate on all its connections. New files replace that copy only if other
// nodes would accept them at `hosts`, or would reject the copy, too. Does nothing if the files
// cannot be opened. Call it once, before other threads use TLS.
//
// The first user that notices a change reads the files. Files with over 32 KiB of certificates take
// too long for an event loop, so a background thread reads them while the users keep the old copy.
void nl_tls_files_guard(const char *const paths[NL_TLS_FILES], const char *const *hosts,
                        size_t n_hosts);
// Call it after all users of the guarded files have closed them.
void nl_tls_files_unguard(void);

// For a worker thread that replaces or rereads the guarded files. While it holds them, the other
// threads use the current copy, and neither wait nor look at the files. Waits for an earlier
// holder.
void nl_tls_files_hold(void);
// Reads the held files, even if they seem unchanged. Errors as for nl_tls_files_open.
int nl_tls_files_read_held(char *text, size_t size);
void nl_tls_files_release(void);

struct nl_tls_problems {
    char rejected[600];  // why the current files are not in use; or ""
    char warning[600];   // why other nodes would reject the certificate in use; or ""
};
// Reads the guarded files again if they have changed, and reports their problems. Any thread.
void nl_tls_files_problems(struct nl_tls_problems *ret);

#endif
