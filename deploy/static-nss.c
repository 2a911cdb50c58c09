/* Linked into static programs. A static glibc still loads the modules that /etc/nsswitch.conf names, and crashes in
 * some of them, such as systemd's. This limits it to the sources that are built in, since glibc 2.34. */
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static build needs glibc 2.34 or later"
#endif

__attribute__((constructor)) static void use_built_in_sources(void) {
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
    __nss_configure_lookup("initgroups", "files");
    __nss_configure_lookup("services", "files");
    __nss_configure_lookup("hosts", "files dns");
}
