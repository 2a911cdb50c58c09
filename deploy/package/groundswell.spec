# deploy/build-packages defines the swell_* macros and prepares the files.

# Pack the files as they are, so that the programs match their published checksums.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload %{swell_payload}
%global _buildhost reproducible
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: groundswell
Version: %{swell_version}
Release: %{swell_revision}
Summary: Software updates for fleets, without a server
License: MIT OR Apache-2.0
Packager: %{swell_packager}
Requires(pre,post): coreutils
Requires: nftables

%description
%include description

%install
cp -a %{_topdir}/root/. %{buildroot}

%pre -f %{_topdir}/pre

%post -f %{_topdir}/post

%preun -f %{_topdir}/preun

%postun -f %{_topdir}/postun

%files
%dir /etc/groundswell
/usr/bin/*
/usr/lib/systemd/system/groundswell*.service
/usr/lib/systemd/system/multi-user.target.wants/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
/usr/share/man/man1/*
%doc /usr/share/doc/groundswell
%license /usr/share/licenses/groundswell
