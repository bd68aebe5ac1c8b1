# The program is already stripped, and may be for another processor.
%global __os_install_post %{nil}
%global debug_package %{nil}

Name: nodelink
Version: %{nl_version}
Release: 1
Summary: Run commands on a fleet of hosts through a cluster (client)
# RPM requires this tag. The source names no license.
License: Unspecified
AutoReqProv: no
Recommends: tzdata

%description
The command-line client of nodelink. The program is statically linked, so
security updates of its libraries arrive as a new version of this package.

%install
mkdir -p "%{buildroot}"
cp -a "%{nl_stage}/." "%{buildroot}"
mkdir -p "%{buildroot}/usr/share/licenses/nodelink"
mv "%{buildroot}/usr/share/doc/nodelink/copyright" "%{buildroot}/usr/share/licenses/nodelink"

%files
%defattr(-,root,root)
/usr/bin/*
/usr/share/bash-completion/completions/nodelink
/usr/share/fish/vendor_completions.d/nodelink.fish
/usr/share/zsh/site-functions/_nodelink
/usr/share/nodelink
%doc /usr/share/doc/nodelink
%doc /usr/share/man/man1/*
%license /usr/share/licenses/nodelink
