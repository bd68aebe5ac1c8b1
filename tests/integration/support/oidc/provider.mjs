// oidc-provider with its defaults, apart from one client and the accounts. Its development login
// page accepts any name. usage: node provider.mjs PORT
import Provider from "oidc-provider";

const port = Number(process.argv[2]);
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{
    client_id: "nodelink",
    application_type: "native",
    token_endpoint_auth_method: "none",
    redirect_uris: ["http://127.0.0.1/callback"],
  }],
  claims: { email: ["email", "email_verified"], profile: ["groups"] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({
      sub, email: "sam@example.org", email_verified: sub !== "unverified", groups: ["ops"],
    }),
  }),
});
provider.listen(port, "127.0.0.1", () => console.log("listening"));
