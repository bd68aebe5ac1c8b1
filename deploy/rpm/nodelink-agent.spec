# The programs are already stripped, and may be for another processor.
%global __os_install_post %{nil}
%global debug_package %{nil}

Name: nodelink-agent
Version: %{nl_version}
Release: 1
Summary: Run commands on a fleet of hosts through a cluster (agent)
# RPM requires this tag. The source names no license.
License: Unspecified
AutoReqProv: no
# For the unit's ExecReload.
Requires: /usr/bin/kill

%description
The agent runs the commands of a nodelink cluster on this host. Its service
starts after "nodelink-agent join". The programs are statically linked, so
security updates of their libraries arrive as a new version of this package.

%install
mkdir -p "%{buildroot}"
cp -a "%{nl_stage}/." "%{buildroot}"
mkdir -p "%{buildroot}/usr/share/licenses/nodelink-agent"
mv "%{buildroot}/usr/share/doc/nodelink-agent/copyright" \
    "%{buildroot}/usr/share/licenses/nodelink-agent"

%post
# The argument is 1 for an installation, and more for an upgrade. Without its configuration file,
# the service does not start. A restart leaves the tasks running.
if [ "$1" -eq 1 ]; then
    systemctl enable nodelink-agent.service >/dev/null 2>&1 || :
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    if [ "$1" -eq 1 ]; then
        systemctl start nodelink-agent.service || :
    else
        systemctl try-restart nodelink-agent.service || :
    fi
fi

%preun
# The argument is 0 for a removal.
if [ "$1" -eq 0 ]; then
    systemctl disable nodelink-agent.service >/dev/null 2>&1 || :
    [ ! -d /run/systemd/system ] || systemctl stop nodelink-agent.service || :
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
%defattr(-,root,root)
/usr/bin/*
/usr/lib/systemd/system/nodelink-agent.service
/usr/lib/systemd/system/nodelink-agent.service.d
%doc /usr/share/doc/nodelink-agent
%doc /usr/share/man/man8/*
%license /usr/share/licenses/nodelink-agent
