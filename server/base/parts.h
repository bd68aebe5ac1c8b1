// What the parts of a node share, and how they find each other. Everything on the loop thread.
#ifndef NODELINK_SERVER_BASE_PARTS_H
#define NODELINK_SERVER_BASE_PARTS_H

#include <stdint.h>
#include <uv.h>

#include "cluster/cluster.h"
#include "common/rpc/rpc.h"
#include "server/base/addresses.h"
#include "server/base/catch_up.h"
#include "server/base/defer.h"
#include "server/base/figures.h"
#include "server/base/own_incarnation.h"
#include "server/base/settings.h"
#include "server/base/tls_jobs.h"
#include "server/base/topics.h"
#include "server/base/window.h"

struct nl_abandoned;
struct nl_auth;
struct nl_backups;
struct nl_balance;
struct nl_control;
struct nl_deliveries;
struct nl_feeds;
struct nl_housekeeping;
struct nl_http_server;
struct nl_issuer;
struct nl_node_life;
struct nl_notifier;
struct nl_outputs;
struct nl_readiness;
struct nl_runs;
struct nl_sessions;
struct nl_sharing;
struct nl_sse;
struct nl_standbys;
struct nl_takeovers;
struct nl_traces;
struct nl_uploads;

// Owned by whoever opened it (server/server.h); the parts borrow it and each other through it.
struct nl_server {
    uv_loop_t *loop;
    struct nl_settings *settings;  // borrowed; SIGHUP changes values in place
    struct nl_rpc *rpc;
    struct nl_rpc_server *grpc;
    struct nl_http_server *http;  // NULL: not wanted
    struct nl_cluster *cluster;   // NULL until it is open
    struct nl_defer defer;
    struct nl_topics *task_topics, *agent_topics;
    struct nl_auth *auth;
    struct nl_catch_up catch_up;
    struct nl_sessions *sessions;
    struct nl_standbys *standbys;
    struct nl_outputs *outputs;
    struct nl_takeovers *takeovers;
    struct nl_control *control;
    struct nl_issuer *issuer;
    struct nl_tls_jobs tls_jobs;
    struct nl_sse *sse;               // readers of events over HTTP
    struct nl_feeds *feeds;           // and the output that they read
    struct nl_input_stream *typists;  // those of them who type into a task
    size_t forwarded_inputs;          // posted here, and on their way to other nodes
    // PeerService.PostInput, which the HTTP layer implements. NULL: this node serves no HTTP.
    void (*post_input)(struct nl_rpc_call *call, void *server, ProtobufCMessage *request);
    struct nl_housekeeping *housekeeping;
    struct nl_runs *runs;
    struct nl_notifier *notifier;
    struct nl_node_life *life;
    struct nl_balance *balance;
    struct nl_sharing *sharing;
    struct nl_backups *backups;
    struct nl_abandoned *abandoned;
    struct nl_own_incarnation incarnation;
    uint8_t secret_proof[32];  // nl_node_secret_proof of the cluster secret
    struct nl_uploads *uploads;
    struct nl_deliveries *deliveries;  // of uploads to tasks
    struct nl_traces *traces;
    struct nl_readiness *readiness;
    const struct nl_rpc_service *services;         // owned
    const struct nl_rpc_service *control_service;  // of them: also for calls from within
    const struct nl_rpc_service *login_service;    // the same
    struct nl_browser_codes *browser_codes;        // owned; NULL until the first code
    size_t forwarded_codes;                        // waiting for the node that created them
    struct nl_addresses addresses;                 // of all nodes; follows the members
    uint64_t started_ms;                           // monotonic
    struct nl_figures figures;
    struct nl_window_budget windows;
    bool stopping;  // it says so to who asks, and takes no agents
    bool draining;  // nor anything else that lasts
};

#endif
