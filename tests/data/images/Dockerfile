ARG ROOT
FROM $ROOT AS base
RUN ["/usr/bin/busybox", "--install", "-s", "/usr/bin"]
COPY add-user /usr/bin/
RUN mkdir -m 1777 /tmp && add-user root 0 /root
ENV LANG=C.UTF-8 PATH=/usr/local/bin:/usr/sbin:/usr/bin:/usr/lib/postgresql/17/bin

FROM base AS postgres
ENV PGDATA=/var/lib/postgresql/data
RUN add-user postgres 999 $PGDATA /var/run/postgresql
COPY postgres /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/postgresql/data
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]

# It has the directories of version 18, and the programs of 17.
FROM base AS postgres-18
ENV PGDATA=/var/lib/postgresql/18/docker
RUN add-user postgres 999 /var/lib/postgresql /var/run/postgresql
COPY postgres /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/postgresql
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]

FROM base AS mariadb
RUN add-user mysql 999 /var/lib/mysql /run/mysqld
RUN printf '[mariadbd]\ndatadir=/var/lib/mysql\npid-file=/run/mysqld/mysqld.pid\nskip-name-resolve\n' >/etc/my.cnf
COPY mariadb /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/mysql
EXPOSE 3306
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mariadbd"]

FROM base AS redis
RUN add-user redis 999 /data
COPY redis /usr/local/bin/docker-entrypoint.sh
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

# It stands for an application with SQLite. The test runs `sqlite3` in it.
FROM base AS notes
RUN add-user notes 1000 /data
USER notes
CMD ["sh", "-c", "trap 'exit 0' TERM; sleep 1000d & wait"]

FROM base AS web
RUN add-user www 33 /files/uploads /files/invoices /files/media
COPY shop /www/cgi-bin/shop
RUN echo shop >/www/index.html
USER www
EXPOSE 8000
CMD ["sh", "-c", "[ $VERSION != bad ] || exit 1; trap 'exit 0' TERM; httpd -f -p 8000 -h /www & wait"]
