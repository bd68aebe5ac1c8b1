// Current gRPC, tested with 1.83. This file is C++ because gRPC now logs through Abseil, which has
// no C interface.

#include <absl/log/globals.h>
#include <absl/log/initialize.h>
#include <absl/log/log_sink.h>
#include <absl/log/log_sink_registry.h>
#include <grpc/event_engine/event_engine.h>
#include <grpcpp/version_info.h>

#include <algorithm>
#include <memory>
#include <mutex>
#include <string>

#include "common/rpc/compat/compat.h"

#define TEXT(number) #number
#define RELEASE(major, minor) TEXT(major) "." TEXT(minor)

namespace {

// Calls wait until the server requests them, as in 1.51. By default, gRPC starts to reject them at
// 1,000, which a fleet exceeds when it reconnects. The connection and stream limits still apply.
constexpr int PENDING_CALLS_MAX = 1000000;
// A server counts a stream against the connection's limit until its call is freed, which is after
// the client may open the next one. Without this allowance, it would reject a client at the limit.
constexpr int ENDED_STREAMS_MAX = 1024;

// The ping timeout also applies to bandwidth probes. On a slow link, the answer to a probe waits
// behind the data that it measures. TCP still detects a dead host within the keepalive timeout.
constexpr int PROBE_TIMEOUT_MS = 20000;

struct Sink final : absl::LogSink {
    explicit Sink(nl_grpc_log_fn fn) : log(fn) {}

    void Send(const absl::LogEntry &entry) override {
        log(std::string(entry.text_message()).c_str(),
            entry.log_severity() == absl::LogSeverity::kFatal);
    }

    const nl_grpc_log_fn log;
};

void redirect_log(nl_grpc_log_fn log) {
    absl::InitializeLog();
    absl::SetStderrThreshold(absl::LogSeverityAtLeast::kInfinity);
    absl::AddLogSink(new Sink(log));  // never freed, because gRPC's threads may log during exit
}

grpc_arg int_arg(const char *key, int value) {
    grpc_arg arg = {};
    arg.type = GRPC_ARG_INTEGER;
    arg.key = const_cast<char *>(key);
    arg.value.integer = value;
    return arg;
}

}  // namespace

void nl_grpc_init(nl_grpc_log_fn log) {
    using grpc_event_engine::experimental::EventEngine;
    using grpc_event_engine::experimental::GetDefaultEventEngine;
    static std::once_flag redirected;
    std::call_once(redirected, redirect_log, log);
    grpc_init();
    // Without this reference, gRPC would stop its threads with the last channel and start new ones
    // later, from a thread that does not block signals.
    [[maybe_unused]] static auto *const engine =
        new std::shared_ptr<EventEngine>(GetDefaultEventEngine());
}

void nl_grpc_set_certificates(grpc_tls_credentials_options *options, const char *roots,
                              grpc_tls_identity_pairs *identity) {
    grpc_tls_certificate_provider *provider = grpc_tls_certificate_provider_in_memory_create();
    grpc_tls_certificate_provider_in_memory_set_root_certificate(provider, roots);
    grpc_tls_certificate_provider_in_memory_set_identity_certificate(provider, identity);
    grpc_tls_credentials_options_set_root_certificate_provider(options, provider);
    grpc_tls_credentials_options_set_identity_certificate_provider(options, provider);
    grpc_tls_certificate_provider_release(provider);
}

const char *nl_grpc_release(void) {
    return RELEASE(GRPC_CPP_VERSION_MAJOR, GRPC_CPP_VERSION_MINOR);
}

bool nl_grpc_limits_headers(void) {
    return true;
}

size_t nl_grpc_extra_args(const struct nl_grpc_limits *limits, grpc_arg ret[NL_GRPC_ARGS_MAX]) {
    size_t count = 0;
    // GRPC_ARG_MAX_METADATA_SIZE is now a soft limit, above which only some calls are rejected.
    ret[count++] = int_arg(GRPC_ARG_ABSOLUTE_MAX_METADATA_SIZE, limits->metadata_bytes_max);
    ret[count++] = int_arg(GRPC_ARG_SERVER_MAX_PENDING_REQUESTS, PENDING_CALLS_MAX);
    ret[count++] = int_arg(GRPC_ARG_SERVER_MAX_PENDING_REQUESTS_HARD_LIMIT, PENDING_CALLS_MAX);
    // The keepalive timeout alone no longer closes the connection to a frozen peer.
    int ping_timeout_ms = limits->keepalive_timeout_ms;
    if (limits->probes_bandwidth) {
        ping_timeout_ms = std::max(ping_timeout_ms, PROBE_TIMEOUT_MS);
    }
    ret[count++] = int_arg("grpc.http2.ping_timeout_ms", ping_timeout_ms);
    ret[count++] = int_arg("grpc.http2.max_deallocating_streams", ENDED_STREAMS_MAX);
    return count;
}
