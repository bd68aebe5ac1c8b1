#include "common/json/facts.h"

#include "common/base/text.h"

json_t *nl_json_facts(const Nodelink__V1__HostFacts *facts) {
    if (facts == NULL) {
        return json_null();
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:I, s:I, s:I, s:s}", "os", facts->os, "os_version",
                     facts->os_version, "kernel", facts->kernel, "arch", facts->arch, "cpus",
                     (json_int_t)facts->cpus, "memory_bytes", (json_int_t)facts->memory_bytes,
                     "boot_ms", (json_int_t)facts->boot_ms, "sh", facts->sh);
}

void nl_facts_print(FILE *out, const Nodelink__V1__HostFacts *facts) {
    char booted[32];
    if (facts == NULL) {
        return;
    }
    nl_field_print_line(out, "os", facts->os);
    nl_field_print_line(out, "os_version", facts->os_version);
    nl_field_print_line(out, "kernel", facts->kernel);
    nl_field_print_line(out, "arch", facts->arch);
    if (facts->cpus != 0) {
        fprintf(out, "%-10s %u\n", "cpus", facts->cpus);
    }
    if (facts->memory_bytes != 0) {
        bool small = facts->memory_bytes < 1U << 30;
        fprintf(out, "%-10s %.1f %s\n", "memory",
                (double)facts->memory_bytes / (small ? 1U << 20 : 1U << 30), small ? "MiB" : "GiB");
    }
    nl_text_time(booted, facts->boot_ms);
    nl_field_print_line(out, "booted", facts->boot_ms != 0 ? booted : NULL);
    nl_field_print_line(out, "sh", facts->sh);
}
